# Three replicated servers with disks on this machine:
#
#   docker compose up --detach
#   docker compose run --rm client put fruit apple
#   docker compose run --rm client --secs 10            # the benchmark
#   redis-cli set fruit apple                           # Redis clients connect to the ports 6379 to 6381 of this machine
#   redis-cli -p 26379 role                             # their sentinels have the ports 26379 to 26381
#   curl localhost:8088/v1/keys/fruit                   # HTTP, and port 50051 for gRPC
#   docker compose exec kv1 batchkv-admin status
# Only kv1 builds the image: Docker fails if several services build one tag at once.
x-image: &image {image: batchkv, pull_policy: never}
x-server: &server
  <<: *image
  restart: unless-stopped
  stop_grace_period: 30s
x-healthy: &healthy {condition: service_healthy}

services:
  kv1:
    <<: *server
    build: .
    command: >-
      --cluster --join kv1:8080,kv2:8080,kv3:8080 --advertise kv1:8080 --listen 0.0.0.0:8080 --data-dir /data --partitions 4
      --resp-listen 0.0.0.0:6379 --resp-external-listen 0.0.0.0:16379 --resp-advertise 127.0.0.1:6379
      --sentinel-listen 0.0.0.0:26379 --sentinel-external-listen 0.0.0.0:27379 --sentinel-advertise 127.0.0.1:26379
      --http-listen 0.0.0.0:8088 --grpc-listen 0.0.0.0:50051
    volumes: ["kv1:/data"]
    ports: ["127.0.0.1:6379:16379", "127.0.0.1:26379:27379", "127.0.0.1:8088:8088", "127.0.0.1:50051:50051"]
  kv2:
    <<: *server
    command: >-
      --cluster --join kv1:8080,kv2:8080,kv3:8080 --advertise kv2:8080 --listen 0.0.0.0:8080 --data-dir /data --partitions 4
      --resp-listen 0.0.0.0:6379 --resp-external-listen 0.0.0.0:16379 --resp-advertise 127.0.0.1:6380
      --sentinel-listen 0.0.0.0:26379 --sentinel-external-listen 0.0.0.0:27379 --sentinel-advertise 127.0.0.1:26380
      --http-listen 0.0.0.0:8088 --grpc-listen 0.0.0.0:50051
    volumes: ["kv2:/data"]
    ports: ["127.0.0.1:6380:16379", "127.0.0.1:26380:27379"]
  kv3:
    <<: *server
    command: >-
      --cluster --join kv1:8080,kv2:8080,kv3:8080 --advertise kv3:8080 --listen 0.0.0.0:8080 --data-dir /data --partitions 4
      --resp-listen 0.0.0.0:6379 --resp-external-listen 0.0.0.0:16379 --resp-advertise 127.0.0.1:6381
      --sentinel-listen 0.0.0.0:26379 --sentinel-external-listen 0.0.0.0:27379 --sentinel-advertise 127.0.0.1:26381
      --http-listen 0.0.0.0:8088 --grpc-listen 0.0.0.0:50051
    volumes: ["kv3:/data"]
    ports: ["127.0.0.1:6381:16379", "127.0.0.1:26381:27379"]
  client: # only started by `docker compose run`
    <<: *image
    profiles: [client]
    entrypoint: [batchkv-client, --hosts, "kv1:8080,kv2:8080,kv3:8080"]
    depends_on: {kv1: *healthy, kv2: *healthy, kv3: *healthy}

volumes: {kv1: {}, kv2: {}, kv3: {}}
