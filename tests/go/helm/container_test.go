package helm

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
)

// containerInit is the name under which this program sets up a container.
const containerInit = "container-init"

// buildImages lays out the files of the images "rusd" and "etcd".
func buildImages() {
	h.Must(shell(`packaging/rootfs.sh "$BUILD" "$ETCDCTL" "$IMAGES/rusd"
		cp -al "$IMAGES/rusd" "$IMAGES/etcd"
		cp --remove-destination "$ETCD" "$IMAGES/etcd/usr/local/bin/etcd"`,
		"BUILD="+filepath.Dir(h.SubjectBin()), "ETCDCTL="+h.EtcdctlBin(), "ETCD="+h.EtcdBin(), "IMAGES="+directory("images")))
}

// buildLastImage lays out the image "last", with the server that RUSD_TEST_LAST_RELEASE names and the rusdctl beside it.
var buildLastImage = sync.OnceValues(func() (string, error) {
	server := os.Getenv("RUSD_TEST_LAST_RELEASE")
	if server == "" {
		return "", errors.New("RUSD_TEST_LAST_RELEASE is not set")
	}
	return shell(`programs=$IMAGES/last-programs; mkdir "$programs"
		ln -s "$RUSD" "$programs/rusd"
		ln -s "$RUSDCTL" "$RUSDUTL" "$programs"
		packaging/rootfs.sh "$programs" "$ETCDCTL" "$IMAGES/last"`,
		"RUSD="+server, "RUSDCTL="+filepath.Join(filepath.Dir(server), "rusdctl"), "RUSDUTL="+h.RusdutlBin(),
		"ETCDCTL="+h.EtcdctlBin(), "IMAGES="+directory("images"))
})

type mount struct {
	Source, Target string
	ReadOnly       bool
}

// sandbox is what the processes of one pod share.
type sandbox struct {
	Network, IP, Root string
	ReadOnly          bool
	Mounts            []mount
	User, Group       int
	Groups            []int
	Env               []string
}

var sandboxes atomic.Int32

// newSandbox never uses an address twice, so a replaced pod has a new one.
func newSandbox(namespace, image string) sandbox {
	n := sandboxes.Add(1)
	s := sandbox{Network: fmt.Sprint("pod", n), IP: fmt.Sprintf("10.244.%d.%d", 1+n/250, 1+n%250)}
	s.Root = filepath.Join(directory("pods"), s.Network)
	h.Must(shell(`ip netns add $POD
		ip link add name $POD up master pods type veth peer name eth0 netns $POD
		printf 'link set lo up\nlink set eth0 up\naddress add %s/16 dev eth0\n' $IP | ip -netns $POD -batch -
		cp -al "$IMAGE" "$ROOT"`,
		"POD="+s.Network, "IP="+s.IP, "ROOT="+s.Root, "IMAGE="+directory("images", image)))
	resolver := "nameserver %s\nsearch %s.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
	must(os.WriteFile(s.Root+"/etc/resolv.conf", fmt.Appendf(nil, resolver, nodeIP, namespace), 0o644))
	must(os.WriteFile(s.Root+"/etc/hosts", []byte("127.0.0.1 localhost\n"), 0o644))
	return s
}

func (s sandbox) close() { h.Must(shell("ip netns delete " + s.Network)) }

// command runs as PID 1, so it gets only the signals that it handles.
func (s sandbox) command(args ...string) *exec.Cmd {
	return &exec.Cmd{
		Path:        "/proc/self/exe",
		Args:        append([]string{containerInit, string(h.Must(json.Marshal(s)))}, args...),
		SysProcAttr: &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS},
	}
}

// enterContainer replaces this process with the command in its remaining arguments.
func enterContainer(description string) {
	var s sandbox
	must(json.Unmarshal([]byte(description), &s))
	runtime.LockOSThread()
	must(unix.Setns(h.Must(unix.Open("/run/netns/"+s.Network, unix.O_CLOEXEC, 0)), unix.CLONE_NEWNET))
	must(unix.Mount("proc", "/proc", "proc", 0, ""))
	mounts := append([]mount{{s.Root, "/", s.ReadOnly}, {"/proc", "/proc", false}, {"/dev", "/dev", true}}, s.Mounts...)
	for _, m := range mounts {
		must(os.MkdirAll(s.Root+m.Target, 0o755))
	}
	for _, m := range mounts {
		must(unix.Mount(m.Source, s.Root+m.Target, "", unix.MS_BIND, ""))
		if m.ReadOnly {
			must(unix.Mount("", s.Root+m.Target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
		}
	}
	must(syscall.Chroot(s.Root))
	must(os.Chdir("/var/lib/etcd"))
	must(syscall.Setgroups(s.Groups))
	must(syscall.Setgid(s.Group))
	must(syscall.Setuid(s.User))
	must(syscall.Exec("/usr/local/bin/"+os.Args[2], os.Args[2:], append(s.Env, "PATH=/usr/local/bin")))
}
