# A replicated cluster of three servers with disks. docs/containers.md explains how to size, scale and upgrade it.

# The servers' names. They look for each other before they are ready.
apiVersion: v1
kind: Service
metadata: {name: batchkv-peers, labels: {app: batchkv}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: batchkv}
  ports: [{name: kv, port: 8080}, {name: redis, port: 6379}, {name: sentinel, port: 26379}]
---
# Clients connect to batchkv:8080, any server that is ready, and learn the others' names from it. Redis clients use batchkv:6379,
# or batchkv:26379 in Sentinel mode. HTTP clients use batchkv:8088, and gRPC clients batchkv:50051.
apiVersion: v1
kind: Service
metadata: {name: batchkv, labels: {app: batchkv}}
spec:
  selector: {app: batchkv}
  ports:
    - {name: kv, port: 8080}
    - {name: redis, port: 6379}
    - {name: sentinel, port: 26379}
    - {name: http, port: 8088}
    - {name: grpc, port: 50051}
---
# Drained nodes lose one server at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: batchkv}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: batchkv}}
---
# The servers have no users, so only labelled pods of this namespace may reach them. The metrics show no records.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: batchkv}
spec:
  podSelector: {matchLabels: {app: batchkv}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: batchkv}}}]
    - from: [{podSelector: {matchLabels: {batchkv-client: "true"}}}]
      ports: [{port: 8080}, {port: 6379}, {port: 26379}, {port: 8088}, {port: 50051}]
    - ports: [{port: 9180}]
---
# The StatefulSet names no size, because each `kubectl apply` would restore that size, and stop added servers without a drain.
# This only gives a new set its three servers. It never follows the load.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: batchkv}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: batchkv}
  minReplicas: 3
  maxReplicas: 1000
  behavior: {scaleUp: {selectPolicy: Disabled}, scaleDown: {selectPolicy: Disabled}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: batchkv, labels: {app: batchkv}}
spec:
  serviceName: batchkv-peers
  # The first servers found the cluster together, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: batchkv}}
  template:
    metadata: {labels: {app: batchkv}}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: batchkv}}}
      containers:
        - name: server
          image: batchkv
          imagePullPolicy: IfNotPresent
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: batchkv-peers.$(NAMESPACE).svc}
          args:
            - --cluster
            # The servers that found the cluster; those that are added later join it.
            - --join=batchkv-0.$(DOMAIN):8080,batchkv-1.$(DOMAIN):8080,batchkv-2.$(DOMAIN):8080
            - --advertise=$(POD).$(DOMAIN):8080
            # A port alone listens on IPv4 or IPv6, whichever the pod has.
            - --listen=:8080
            - --resp-listen=:6379
            - --sentinel-listen=:26379
            - --http-listen=:8088
            - --grpc-listen=:50051
            - --metrics-listen=:9180
            - --data-dir=/data
          ports:
            - {name: kv, containerPort: 8080}
            - {name: redis, containerPort: 6379}
            - {name: sentinel, containerPort: 26379}
            - {name: http, containerPort: 8088}
            - {name: grpc, containerPort: 50051}
            - {name: peers, containerPort: 18080}
            - {name: metrics, containerPort: 9180}
          readinessProbe: {httpGet: {path: /ready, port: metrics}, periodSeconds: 2}
          livenessProbe: {httpGet: {path: /live, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          resources: # the store takes what the limit leaves; without a limit of CPU time no leader is throttled
            requests: {cpu: 200m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
