# Alarms for batchkv servers. Each cluster is one job whose name begins with "batchkv", as in prometheus.yml.
groups:
  - name: batchkv-servers
    rules:
      - alert: BatchkvNotScraped
        expr: absent(up{job=~"batchkv.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No job whose name begins with batchkv has a target."
          description: "Correct the scrape configuration: without it no other alarm fires."
      - alert: BatchkvServerDown
        expr: up{job=~"batchkv.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down."
          description: Read the server's log. With TLS, also check the certificate and token of Prometheus.
      - alert: BatchkvMemoryFull
        expr: batchkv_server_memory_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is full and refuses puts."
          description: Delete records, add servers or raise --max-memory.
      - alert: BatchkvDiskFull
        expr: batchkv_server_disk_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has no space for writes."
          description: Free space on the file system of --data-dir. The server then continues by itself.
      - alert: BatchkvDiskFailed
        expr: batchkv_server_disk_failed > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has failed, so the server refuses writes."
          description: Read the cause in the server's log, repair the disk, and restart the server.
      - alert: BatchkvPutsRefused
        expr: rate(batchkv_server_refusals_total{reason="out_of_memory"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused puts for lack of memory."
          description: Delete records, add servers or raise --max-memory.
      - alert: BatchkvConnectionsRefused
        expr: rate(batchkv_server_closed_connections_total{reason=~"too_many_connections|no_file_descriptor"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections."
          description: Raise --max-connections and the limit of open files, or find the client that leaks them.
      - alert: BatchkvAnswersNotRead
        expr: rate(batchkv_server_closed_connections_total{reason="buffers_exhausted"}[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes connections of clients that do not read their answers."
          description: Let the clients read sooner, or send less at a time.
      - alert: BatchkvCertificateExpires
        expr: batchkv_server_certificate_end_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} is valid for less than 14 days."
          description: Renew it as docs/security.md describes.
      - alert: BatchkvLoginsFail
        expr: rate(batchkv_server_failed_logins_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets wrong tokens."
          description: Find the client that has an old token or is guessing tokens.

  # Each member reports the whole cluster as it sees it. The maximum makes one alarm of these reports.
  - name: batchkv-cluster
    rules:
      - alert: BatchkvMajorityLost
        expr: max by (job) (batchkv_cluster_partitions_without_majority) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partitions have no majority and do not serve."
          description: Bring their servers back, or repair them as docs/cluster.md describes.
      - alert: BatchkvNoLeader
        expr: max by (job) (batchkv_cluster_leaderless_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} partitions elect no leader."
          description: Run batchkv-admin status, and check the network between the servers.
      - alert: BatchkvServerSilent
        expr: max by (job) (batchkv_cluster_silent_servers) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} servers are dead or cut off."
          description: Restart or replace them; batchkv-admin status names them.
      - alert: BatchkvClusterFull
        expr: max by (job) (batchkv_cluster_full_servers) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} servers are full, so their partitions refuse puts."
          description: Delete records or add servers.
      - alert: BatchkvReplicasMissing
        expr: max by (job) (batchkv_cluster_missing_replicas) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} replicas are missing, so one more failure may stop a partition."
          description: Bring servers back, or add one.
      - alert: BatchkvReplicaStopped
        expr: max by (job) (batchkv_cluster_stopped_replicas) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} replicas have stopped after a fault."
          description: Read the reason in their server's log.
      - alert: BatchkvReplicaBehind
        expr: max by (job) (batchkv_cluster_members_behind) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} replicas cannot follow their leader."
          description: Check their servers' disks, CPU time and network.
      - alert: BatchkvElectionsRepeat
        expr: max by (job) (batchkv_cluster_elections_last_minute) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} elections in the last minute."
          description: Check whether servers lack CPU time, or the network loses packets.

  # These need node_exporter, scraped under the same host name as the server.
  - name: batchkv-machines
    rules:
      - alert: BatchkvMachineMemoryLow
        expr: |
          label_replace(batchkv_server_resident_bytes, "host", "$1", "instance", "(.*):.*")
            / on (host) group_left () max by (host) (label_replace(node_memory_MemTotal_bytes, "host", "$1", "instance", "(.*):.*")) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 85 % of its machine's memory."
          description: Add memory or servers.
      - alert: BatchkvDiskSpaceLow
        expr: |
          # The file systems that may hold /var/lib/batchkv. Add that of another --data-dir.
          label_replace(
            node_filesystem_avail_bytes{mountpoint=~"/|/var|/var/lib|/var/lib(/private)?/batchkv|/data"} / node_filesystem_size_bytes,
            "host", "$1", "instance", "(.*):.*"
          ) < 0.2 and on (host) label_replace(up{job=~"batchkv.*"}, "host", "$1", "instance", "(.*):.*")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.host }} has less than 20 % free."
          description: "Add space: a server refuses writes while its disk is full."
