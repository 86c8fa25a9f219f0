package operations

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// stepTime is the limit for one step. The page's function retry repeats a command for two minutes.
const stepTime = 5 * time.Minute

// standIns replace the commands that need a real host. The one for systemctl is in testdata.
const standIns = `
dpkg() { ln -sf "${@: -1}" "$ROOT/usr/bin/rusd"; }
rusd() { "$ROOT/usr/bin/rusd" "$@"; }
apt() { [ "$*" = "purge etcd-server" ] && systemctl stop etcd && rm -rf "${ROOT:?}"/{var/lib,etc/default,usr/bin}/etcd; }
chown() { test -e "${@: -1}"; }
`

// hosts runs the steps of the runbooks. Each host has its own network namespace, /etc and /var/lib. All share the
// working directory and /mnt. Each step runs in a new shell, so it cannot depend on a variable of another step.
type hosts struct {
	t       *testing.T
	home    string
	network namespace.Network
	// netns is the network namespace of each host that exists.
	netns map[int]string
	// moved is the address of each host that has left its first one.
	moved map[int]string
	// steps are the command blocks under each heading.
	steps    h.Chapter
	followed []string
	// variables are those that the page asks the reader to set, as NAME=VALUE.
	variables []string
}

func newHosts(t *testing.T) *hosts {
	s := &hosts{t: t, home: t.TempDir(), network: namespace.NewNetwork(t), netns: map[int]string{}, steps: h.Chapter{}}
	for _, chapter := range runbookChapters() {
		for heading, blocks := range chapter {
			if s.steps[heading] != nil && !slices.Equal(s.steps[heading], blocks) {
				t.Fatalf("two runbooks have different commands under %q", heading)
			}
			s.steps[heading] = blocks
		}
	}
	for name, program := range map[string]string{
		"etcdctl": h.EtcdctlBin(), "rusdutl": h.RusdutlBin(), "rusdctl": h.RusdctlBin(),
		"systemctl": filepath.Join(h.Root(), "tests/go/operations/testdata/systemctl.sh"),
	} {
		h.Check(t, os.Symlink(program, filepath.Join(s.home, name)))
	}
	t.Cleanup(func() {
		for _, n := range slices.Sorted(maps.Keys(s.netns)) {
			if t.Failed() {
				t.Logf("the log of m%d:\n%s", n, read(filepath.Join(s.root(n), "log")))
			}
			s.kill(n)
		}
	})
	return s
}

func (s *hosts) root(n int) string { return filepath.Join(s.home, fmt.Sprint("host", n)) }

func (s *hosts) address(n int) string { return cmp.Or(s.moved[n], fmt.Sprint("10.0.0.", n)) }

// install creates a host with a package of that server on it.
func (s *hosts) install(n int, server string) {
	for _, dir := range []string{"etc/rusd", "etc/default", "var/lib/rusd", "usr/bin", "lib/systemd/system"} {
		h.Check(s.t, os.MkdirAll(filepath.Join(s.root(n), dir), 0o700))
	}
	s.netns[n] = s.network.AddHost(n)
	packaged := filepath.Join(h.Root(), "packaging/debian")
	s.write(n, "etc/rusd/rusd.toml", read(packaged+"/rusd.toml"))
	s.installService(n, "rusd", server, read(packaged+"/rusd.service"))
}

func (s *hosts) installService(n int, name, program, unit string) {
	h.Check(s.t, os.Symlink(program, filepath.Join(s.root(n), "usr/bin", name)))
	s.write(n, "lib/systemd/system/"+name+".service", unit)
	s.run(n, "systemctl daemon-reload")
}

func (s *hosts) write(n int, path, text string) {
	h.Check(s.t, os.WriteFile(filepath.Join(s.root(n), path), []byte(s.localize(n, text)), 0o600))
}

// localize redirects the paths in a text to the files of a host.
func (s *hosts) localize(n int, text string) string {
	pairs := []string{"/mnt/", s.home + "/mnt/"}
	for _, dir := range []string{"/etc/", "/var/lib/", "/usr/bin/"} {
		pairs = append(pairs, dir, s.root(n)+dir)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func (s *hosts) set(name, value string) { s.variables = append(s.variables, name+"="+value) }

// follow runs the commands under a heading on each of the hosts, and returns the output of the last.
func (s *hosts) follow(heading string, on ...int) (output string) {
	s.t.Helper()
	if len(s.steps[heading]) == 0 {
		s.t.Fatalf("the manual has no commands under %q", heading)
	}
	s.followed = append(s.followed, heading)
	began := time.Now()
	for _, n := range on {
		output = s.run(n, strings.Join(s.steps[heading], "\n"))
	}
	s.t.Logf("%s, on %v: %v", heading, on, time.Since(began).Round(time.Millisecond))
	return output
}

// run runs commands that must succeed.
func (s *hosts) run(n int, commands string) string {
	s.t.Helper()
	output, err := s.try(n, commands)
	h.Check(s.t, err)
	return output
}

// try runs commands on a host, and returns their standard output.
func (s *hosts) try(n int, commands string) (string, error) {
	script := strings.Join(s.steps[shellSetup], "\n") + standIns + s.localize(n, commands)
	ctx, cancel := context.WithTimeout(context.Background(), stepTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+s.netns[n], "bash", "-c", script)
	cmd.Env = append([]string{
		"PATH=" + s.home + ":" + os.Getenv("PATH"), "ROOT=" + s.root(n), fmt.Sprint("NAME=m", n), "HOST=" + s.address(n),
	}, s.variables...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr, cmd.WaitDelay = s.home, &stderr, patience
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("on m%d: %w\n%s\n%s%s", n, err, commands, output, &stderr)
	}
	return string(output), err
}

// etcdctl runs that command against the member of a host, and repeats it until it succeeds.
func (s *hosts) etcdctl(n int, args string) string {
	s.t.Helper()
	return s.run(n, "retry etcdctl --endpoints $HOST:2379 "+args)
}

func (s *hosts) kill(on ...int) {
	s.t.Helper()
	for _, n := range on {
		s.run(n, "systemctl kill --signal=KILL rusd")
	}
}
