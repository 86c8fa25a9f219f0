package operations

import (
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

// standIns replace the commands that need a real host. The server holds a lock on the file `pid` while it runs.
// A systemctl command that is not listed fails, such as a start that would block until there is a quorum.
const standIns = `
start_server() {
	exec 9>>"$ROOT/pid"
	flock --nonblock 9
	(set -a; . "$ROOT/etc/default/rusd"; unset "${!ETCDCTL_@}"
		exec "$ROOT/rusd" --config "$ROOT/etc/rusd/rusd.toml") >>"$ROOT/log" 2>&1 &
	echo $! >"$ROOT/pid"
	exec 9>&-
}
stop_server() { flock --nonblock "$ROOT/pid" true || { kill "$1" "$(cat "$ROOT/pid")"; flock "$ROOT/pid" true; }; }
systemctl() {
	case "$*" in
	"start --no-block rusd" | "enable --now --no-block rusd") start_server ;;
	"stop rusd" | "disable --now rusd") stop_server -TERM ;;
	"reload rusd") kill -HUP "$(cat "$ROOT/pid")" ;;
	daemon-reload) ;;
	*) echo "no stand-in for systemctl $*" >&2; return 1 ;;
	esac
}
dpkg() { ln -sf "${@: -1}" "$ROOT/rusd"; }
chown() { test -e "${@: -1}"; }
`

// hosts runs the steps of docs/runbooks.md. Each host has its own network namespace, /etc and /var/lib. All share the
// working directory and /mnt. Each step runs in a new shell, so it cannot depend on a variable of another step.
type hosts struct {
	t       *testing.T
	home    string
	network namespace.Network
	// netns is the network namespace of each host that exists.
	netns map[int]string
	// steps are the command blocks under each heading.
	steps    h.Chapter
	followed []string
	// variables are those that the page asks the reader to set, as NAME=VALUE.
	variables []string
}

func newHosts(t *testing.T) *hosts {
	s := &hosts{t: t, home: t.TempDir(), network: namespace.NewNetwork(t), netns: map[int]string{}, steps: h.Chapter{}}
	for _, chapter := range runbookChapters() {
		maps.Copy(s.steps, chapter)
	}
	for name, program := range map[string]string{"etcdctl": h.EtcdctlBin(), "rusdutl": h.RusdutlBin(), "rusdctl": h.RusdctlBin()} {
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

// install creates a host with a package of that server on it.
func (s *hosts) install(n int, server string) {
	for _, dir := range []string{"etc/rusd", "etc/default", "var/lib/rusd"} {
		h.Check(s.t, os.MkdirAll(filepath.Join(s.root(n), dir), 0o700))
	}
	h.Check(s.t, os.Symlink(server, filepath.Join(s.root(n), "rusd")))
	s.netns[n] = s.network.AddHost(n)
}

func (s *hosts) set(name, value string) { s.variables = append(s.variables, name+"="+value) }

// follow runs the commands under a heading on each of the hosts, and returns the output of the last.
func (s *hosts) follow(heading string, on ...int) (output string) {
	s.t.Helper()
	if len(s.steps[heading]) == 0 {
		s.t.Fatalf("%s has no commands under %q", runbooks, heading)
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
	paths := strings.NewReplacer("/etc/", s.root(n)+"/etc/", "/var/lib/", s.root(n)+"/var/lib/", "/mnt/", s.home+"/mnt/")
	script := strings.Join(s.steps[shellSetup], "\n") + standIns + paths.Replace(commands)
	ctx, cancel := context.WithTimeout(context.Background(), stepTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+s.netns[n], "bash", "-c", script)
	cmd.Env = append([]string{
		"PATH=" + s.home + ":" + os.Getenv("PATH"), "ROOT=" + s.root(n), fmt.Sprint("NAME=m", n), fmt.Sprint("HOST=10.0.0.", n),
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
		s.run(n, "stop_server -KILL")
	}
}
