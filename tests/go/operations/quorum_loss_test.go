package operations

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// hosts stands in for three machines: `on N` selects one, and each has its own /var/lib and service.
// Two of the three members are killed. `rusd` must run in the background: the server is then a child of the script,
// which can wait for its exit.
const hosts = `
on() { N=$1 NAME=m$1 HOST=10.0.0.$1; mkdir -p "host$N"; }
rusd() { echo $BASHPID >"host$N/pid"; exec "$RUSD" "$@" >>"host$N/log" 2>&1; }
signal() { kill "$1" "$(cat "host$N/pid")" && wait "$(cat "host$N/pid")" || true; rm "host$N/pid"; }
systemctl() { [[ $1 == stop ]]; [[ ! -f host$N/pid ]] || signal -TERM; }
for n in 1 2 3; do
	on $n
	rusd --name $NAME --data-dir host$N/rusd --initial-advertise-peer-urls http://$HOST:2380 \
		--listen-peer-urls http://$HOST:2380 --listen-client-urls http://$HOST:2379 \
		--advertise-client-urls http://$HOST:2379 \
		--initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380 &
done
until etcdctl --endpoints=10.0.0.1:2379 endpoint health --cluster; do sleep 1; done
until etcdctl --endpoints=10.0.0.1:2379 put kept before-the-loss; do sleep 1; done
for n in 2 3; do on $n; signal -KILL; done
`

const outcome = `
until etcdctl --endpoints=10.0.0.3:2379 put new after-the-loss; do sleep 1; done
on 1; signal -KILL
until etcdctl --endpoints=10.0.0.2:2379 get "" --prefix --print-value-only >values; do sleep 1; done
etcdctl --endpoints=10.0.0.2:2379 member list >members
`

// TestO16RunbookForQuorumLoss runs the commands of docs/cluster.md, each step on the hosts that it names.
func TestO16RunbookForQuorumLoss(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		namespace.IP(t, "link set lo up")
		for _, n := range []string{"1", "2", "3"} {
			namespace.IP(t, "address add 10.0.0.%s/32 dev lo", n)
		}
		_, page, _ := strings.Cut(read(filepath.Join(h.Root(), "docs", "cluster.md")), "\n## Recovering from quorum loss")
		page, _, _ = strings.Cut(page, "\n## ")
		steps := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1)
		where := []string{"1", "1 2 3", "1", "1", "1", "2 3", "1"}
		if len(steps) != len(where) {
			t.Fatalf("the runbook has %d steps, and this test knows %d", len(steps), len(where))
		}
		script := hosts
		for i, step := range steps {
			script += "for n in " + where[i] + "; do on $n\n" + strings.ReplaceAll(step[1], "/var/lib", "host$N") + "done\n"
		}

		home := t.TempDir()
		ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
		defer cancel()
		shell := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script+outcome)
		shell.Env = []string{"RUSD=" + h.SubjectBin(), "PATH=" + filepath.Dir(h.EtcdctlBin()) + ":" + os.Getenv("PATH")}
		output := h.Need(os.Create(filepath.Join(home, "output")))(t)
		defer output.Close()
		shell.Dir, shell.Stdout, shell.Stderr, shell.SysProcAttr = home, output, output, &syscall.SysProcAttr{Setpgid: true}
		h.Check(t, shell.Start())
		defer syscall.Kill(-shell.Process.Pid, syscall.SIGKILL)
		if err := shell.Wait(); err != nil {
			t.Fatalf("%v\n%s\nthe log of m1:\n%s", err, read(output.Name()), read(filepath.Join(home, "host1", "log")))
		}
		if values := read(filepath.Join(home, "values")); values != "before-the-loss\nafter-the-loss\n" {
			t.Errorf("the values are %q", values)
		}
		members := read(filepath.Join(home, "members"))
		if strings.Count(members, "started") != 3 || strings.Count(members, "false") != 3 {
			t.Errorf("expected three voters:\n%s", members)
		}
	})
}
