# What `batchkv-admin autoscale --executor kubernetes:batchkv` needs, for a service account. The kustomization does not apply it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: batchkv-autoscaler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: batchkv-autoscaler}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [batchkv], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [batchkv], verbs: [get, update]}
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: batchkv-autoscaler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: batchkv-autoscaler}
subjects: [{kind: ServiceAccount, name: batchkv-autoscaler}]
