# kubeadm init --config kubeadm-stacked.yaml: rusd as the static pod of each node of the control plane.
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint:
  advertiseAddress: 10.0.0.1
nodeRegistration:
  name: m1
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.37.3
controlPlaneEndpoint: kubernetes.example.com:6443
etcd:
  local:
    imageRepository: registry.example.com/rusd
    imageTag: 3.7.1-rusd.1
