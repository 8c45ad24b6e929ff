# kubectl apply -k deploy/kubernetes
# A cluster of 0.1.3 or earlier needs a step of docs/upgrades.md first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [batchkv.yaml]
# The image as your registry has it
images: [{name: batchkv, newName: batchkv, newTag: latest}]
