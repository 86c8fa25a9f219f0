package kubernetes

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/kubernetes/cmd/kubeadm/app/apis/kubeadm"
	"k8s.io/kubernetes/cmd/kubeadm/app/constants"
	"k8s.io/kubernetes/cmd/kubeadm/app/phases/controlplane"
	"k8s.io/kubernetes/cmd/kubeadm/app/phases/kubeconfig"
	nodestage "sigs.k8s.io/kwok/kustomize/stage/node/fast"
	heartbeat "sigs.k8s.io/kwok/kustomize/stage/node/heartbeat-with-lease"
	podstage "sigs.k8s.io/kwok/kustomize/stage/pod/fast"

	"rusd/tests/harness"
)

// plane is a control plane from kubeadm's manifests, with nodes that kwok plays.
type plane struct {
	store     *store
	apiserver *pod
	proxy     *pod
	config    *rest.Config
	typed     *kubernetes.Clientset
	dynamic   *dynamic.DynamicClient
	nodes     int
}

// startPlane starts one with three nodes. The flags are for the apiserver.
func startPlane(t testing.TB, on product, members int, flags ...string) *plane {
	p := &plane{store: startStore(t, on, members)}
	node, dir := p.store.members[0].node.DeepCopy(), t.TempDir()
	node.Etcd = kubeadm.Etcd{External: p.store.asExternal()}
	if on == proxied {
		p.startProxy(node.Etcd.External)
	}
	address := node.LocalAPIEndpoint.AdvertiseAddress
	manifests := controlplane.GetStaticPodSpecs(&node.ClusterConfiguration, &node.LocalAPIEndpoint, nil)
	start := func(name string, flags ...string) *pod {
		c := relocated(manifests[name], address)
		for i, word := range c.Command {
			c.Command[i] = strings.ReplaceAll(word, constants.KubernetesDir, dir)
		}
		c.Command = append(c.Command, flags...)
		return startPod(t, c, built(name), "")
	}
	// It refuses to advertise a loopback address. Only pods would call this one.
	p.apiserver = start("kube-apiserver", append(flags, "--bind-address="+address, "--advertise-address=192.0.2.1")...)
	for _, name := range []string{"super-admin.conf", "controller-manager.conf", "scheduler.conf"} {
		ok(kubeconfig.CreateKubeConfigFile(name, dir, node))
	}
	admin := filepath.Join(dir, "super-admin.conf")
	p.config = must(clientcmd.BuildConfigFromFlags("", admin))
	p.config.QPS, p.config.WarningHandler = -1, rest.NoWarnings{}
	p.typed, p.dynamic = kubernetes.NewForConfigOrDie(p.config), dynamic.NewForConfigOrDie(p.config)
	p.apiserver.awaitProbes()

	// Nobody restarts them if they give up their leases while the store is away.
	steady := []string{"--leader-elect-lease-duration=20m", "--leader-elect-renew-deadline=10m", "--kube-api-qps=200"}
	controllers := start("kube-controller-manager", append(steady, "--node-monitor-grace-period=20m")...)
	scheduler := start("kube-scheduler", steady...)
	startKwok(t, admin)
	controllers.awaitProbes()
	scheduler.awaitProbes()
	p.growTo(3)
	return p
}

func (s *store) asExternal() *kubeadm.ExternalEtcd {
	return &kubeadm.ExternalEtcd{
		Endpoints: s.endpoints(), HTTPEndpoints: s.endpoints(),
		CAFile: s.files.TrustedCAFile, CertFile: s.files.CertFile, KeyFile: s.files.KeyFile,
	}
}

func startKwok(t testing.TB, kubeconfig string) {
	stages := strings.Join([]string{
		nodestage.DefaultNodeInit, heartbeat.DefaultNodeHeartbeatWithLease,
		podstage.DefaultPodReady, podstage.DefaultPodComplete, podstage.DefaultPodDelete,
		"apiVersion: config.kwok.x-k8s.io/v1alpha1\nkind: KwokConfiguration\noptions: {nodeLeaseParallelism: 32, " +
			"nodePlayStageParallelism: 8, podPlayStageParallelism: 8, podsOnNodeSyncParallelism: 8}",
	}, "\n---\n")
	startPod(t, core.Container{Command: []string{
		"kwok", "--kubeconfig=" + kubeconfig, "--config=" + harness.File(t, []byte(stages)),
		"--manage-all-nodes", "--node-lease-duration-seconds=40", "--cidr=10.244.0.1/16",
	}}, built("kwok"), "")
}

// growTo adds nodes, and waits until they take pods.
func (p *plane) growTo(count int) {
	nodes := p.typed.CoreV1().Nodes()
	name := func(i int) string { return fmt.Sprint("node-", p.nodes+i) }
	parallel(count-p.nodes, 16, func(i int) {
		must(nodes.Create(soon(), &core.Node{ObjectMeta: meta.ObjectMeta{Name: name(i)}}, meta.CreateOptions{}))
	})
	for i := range count - p.nodes {
		eventually(func() {
			node := must(nodes.Get(soon(), name(i), meta.GetOptions{ResourceVersion: "0"}))
			expect(len(node.Status.Conditions) > 0 && len(node.Spec.Taints) == 0, "%s is not ready", node.Name)
		})
	}
	p.nodes = count
}
