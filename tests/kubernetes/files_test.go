package kubernetes

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"k8s.io/kubernetes/cmd/kubeadm/app/util/staticpod"

	"rusd/tests/harness"
	"rusd/tests/namespace"
)

const image = "registry.example.com/rusd/etcd:3.7.1-rusd.1"

// throughKind has Kind validate a file of its own, and returns the file that it
// makes of it for kubeadm.
func throughKind(t *testing.T, file string) string {
	node := t.TempDir()
	cmd := exec.CommandContext(soon(), built("kind"), "create", "cluster", "--retain", "--config", file)
	cmd.Env = []string{
		"PATH=" + must(filepath.Abs("testdata")) + ":" + os.Getenv("PATH"), "NODE=" + node, "HOME=" + node,
		"KUBERNETES_VERSION=" + strings.TrimSpace(run(built("kubeadm"), "version", "-o", "short")),
	}
	output, _ := cmd.CombinedOutput()
	made := filepath.Join(node, "kubeadm.conf")
	expect(errorOf(os.Stat(made)) == nil, "Kind does not take %s:\n%s", file, output)
	return made
}

func TestFilesAreValid(t *testing.T) {
	insist(t, func() {
		for _, topology := range []string{"stacked", "external"} {
			forKind := shipped("kind-" + topology + ".yaml")
			for _, file := range []string{shipped("kubeadm-" + topology + ".yaml"), throughKind(t, forKind)} {
				run(built("kubeadm"), "config", "validate", "--config", file)
				images := strings.Fields(run(built("kubeadm"), "config", "images", "list", "--config", file))
				equal(slices.Contains(images, image), topology == "stacked")
				equal(loadKubeadm(file).Etcd.External != nil, topology == "external")
			}
		}
	})
}

// The manifest is what kubeadm writes, and it runs word for word on the files of
// the image, with the volumes that it names.
func TestFilesStaticPod(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		run("ip", "link", "set", "lo", "up")
		run("ip", "address", "add", "10.0.0.1/32", "dev", "lo")
		host, root := t.TempDir(), t.TempDir()
		run("cp", shipped("kubeadm-stacked.yaml"), host)
		for _, phase := range []string{"certs all", "etcd local"} {
			run(built("kubeadm"), strings.Fields("init phase "+phase+" --config /kubeadm-stacked.yaml --rootfs "+host)...)
		}
		written := must(os.ReadFile(filepath.Join(host, "etc/kubernetes/manifests/etcd.yaml")))
		if os.Getenv("UPDATE_GOLDENFILES") != "" {
			ok(os.WriteFile(shipped("etcd.yaml"), written, 0o644))
		}
		expect(slices.Equal(must(os.ReadFile(shipped("etcd.yaml"))), written), "kubeadm now writes:\n%s", written)

		run(shipped("../rootfs.sh"), filepath.Dir(rusd.server), harness.EtcdctlBin(), root)
		spec := must(staticpod.ReadStaticPodFromDisk(shipped("etcd.yaml"))).Spec
		container, sources := spec.Containers[0], map[string]string{}
		for _, volume := range spec.Volumes {
			sources[volume.Name] = filepath.Join(host, volume.HostPath.Path)
		}
		bind := func(source, target string) {
			ok(syscall.Mount(source, target, "", syscall.MS_BIND, ""))
			t.Cleanup(func() { ok(syscall.Unmount(target, syscall.MNT_DETACH)) })
		}
		for _, mount := range container.VolumeMounts {
			target := filepath.Join(root, mount.MountPath)
			run("mkdir", "-p", sources[mount.Name], target)
			bind(sources[mount.Name], target)
		}
		// Every OCI runtime provides these devices. The static programs need them.
		for _, device := range []string{"/dev/random", "/dev/urandom"} {
			run("install", "-D", "/dev/null", root+device)
			bind(device, root+device)
		}
		etcdctl := func(args string) string {
			return run("chroot", strings.Fields(root+` /usr/local/bin/etcdctl --endpoints https://127.0.0.1:2379
				--dial-timeout 1m --command-timeout 1m --cacert /etc/kubernetes/pki/etcd/ca.crt
				--cert /etc/kubernetes/pki/etcd/healthcheck-client.crt
				--key /etc/kubernetes/pki/etcd/healthcheck-client.key `+args)...)
		}
		p := startPod(t, container, "/usr/local/bin/"+container.Command[0], root)
		p.awaitProbes()
		etcdctl("put a b")
		etcdctl("snapshot save /var/lib/etcd/backup.db")
		p.end(syscall.SIGTERM)
		p.start()
		p.awaitProbes()
		equal(etcdctl("get a"), "a\nb\n")
	})
}
