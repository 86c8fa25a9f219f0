# kind create cluster --config kind-stacked.yaml: the image of rusd in the place of etcd's.
apiVersion: kind.x-k8s.io/v1alpha4
kind: Cluster
kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    etcd:
      local:
        imageRepository: registry.example.com/rusd
        imageTag: 3.7.1-rusd.1
