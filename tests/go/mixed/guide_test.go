package mixed

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const (
	guidePutsPerSecond = 25
	// guideSetup is the chapter whose commands come before those of the later ones.
	guideSetup = "Preparing the other methods"
	// guideRetryTime is how long the guide's function retry repeats a command.
	guideRetryTime = time.Minute
)

// TestGuide follows docs/guides/migrate.md, from etcd to rusd and back.
func TestGuide(t *testing.T) {
	t.Parallel()
	ways := map[string]func(*operator){
		"In-place migration": (*operator).inPlace, "Member replacement": (*operator).byMembers, "Snapshot migration": (*operator).bySnapshot,
	}
	for _, etcd := range etcds {
		for chapter, move := range ways {
			t.Run(chapter+" "+string(etcd), func(t *testing.T) {
				namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
					o := newOperator(t, etcd, chapter)
					if len(o.sections[chapter]) > 0 {
						o.follow(chapter)
					}
					move(o)
					for heading := range o.sections {
						if !slices.Contains(o.followed, heading) {
							t.Errorf("the commands under %q were not tried", heading)
						}
					}
				})
			})
		}
	}
}

func (o *operator) inPlace() {
	o.dataDirs = "/var/lib/etcd"
	for _, heading := range []string{"Move to rusd", "Move back to etcd"} {
		o.ledger.write(guidePutsPerSecond)
		for i, m := range o.Members {
			o.host = m
			o.run(fmt.Sprintf("HOST=10.0.0.%d FLAGS='%s'", i+1, strings.Join(m.Args(), " ")))
			o.follow(heading)
		}
		o.settle()
	}
}

func (o *operator) byMembers() {
	for _, start := range []string{"Start rusd", "Roll back to etcd"} {
		o.ledger.write(guidePutsPerSecond)
		for _, old := range o.Running() {
			n := len(o.Members) + 1
			o.run(fmt.Sprintf("OLD=10.0.0.%d NEW=10.0.0.%d NAME=m%[2]d", n-3, n))
			o.logIn(n)
			o.follow("Check the cluster", "Add a learner", start, "Promote the learner")
			o.ledger.use(o.Members[n-3:])
			o.follow("Remove the old member")
			h.Need(old.AwaitEnd(h.Patience))(o.t)
		}
		o.settle()
	}
}

func (o *operator) bySnapshot() {
	for _, restore := range []string{"Restore to rusd", "Roll back by snapshot"} {
		o.ledger.write(guidePutsPerSecond)
		before := o.settle()
		o.follow("Save a snapshot")
		for _, m := range o.Running() {
			m.Kill()
		}
		for n := 1; n <= 3; n++ {
			o.run(fmt.Sprintf("HOST=10.0.0.%d NAME=m%[1]d", n))
			o.logIn(n)
			o.follow(restore)
		}
		o.follow("Verify the cluster")
		if after := o.settle(); after != before {
			o.t.Fatalf("before:\n%s\nafter:\n%s", before, after)
		}
	}
	o.ledger.write(guidePutsPerSecond)
	o.settle()
}

// operator types what the guide says into a shell, one command at a time.
type operator struct {
	*h.Cluster
	t      *testing.T
	ledger *ledger
	// sections are the commands under each heading of a chapter.
	sections map[string][]string
	followed []string
	// home has the programs, and the shell's variables between two commands.
	home string
	// host is the member whose machine the shell is on.
	host *h.Member
	// dataDirs is the path in the guide that stands for the host's data directory.
	dataDirs string
}

func newOperator(t *testing.T, etcd kind, chapter string) *operator {
	// Like any cluster that has served for a while, it has not all of its log.
	o := &operator{Cluster: &h.Cluster{Flags: []string{shortLog}}, t: t, sections: readGuide(chapter), home: t.TempDir()}
	o.dataDirs = "/var/lib"
	closeLater(t, o.Cluster)
	namespace.IP(t, "link set lo up")
	namespace.IP(t, "address add 10.0.0.254/24 dev lo")
	server, tool := etcd.programs()
	for name, program := range map[string]string{
		"etcd": server, "etcdutl": tool, "etcdctl": h.EtcdctlBin(), "rusd": h.SubjectBin(), "rusdutl": h.RusdutlBin(),
		"rusdctl": h.RusdctlBin(),
	} {
		h.Check(t, os.Symlink(program, filepath.Join(o.home, name)))
	}
	h.Check(t, os.WriteFile(filepath.Join(o.home, "variables"), []byte("PATH=$PWD:$PATH"), 0o600))
	for _, command := range readGuide(guideSetup)[guideSetup] {
		o.run(command)
	}
	for n := 1; n <= 3; n++ {
		h.Check(t, os.WriteFile(o.service(n), fmt.Appendf(nil, "#!/bin/sh\nexec '%s' \"$@\"\n", server), 0o700))
		o.logIn(n)
	}
	found(t, o.Cluster)
	addUser(t, o.host, "alice")
	o.ledger = openLedger(t, o.Members)
	return o
}

var serverCommand = regexp.MustCompile(`^(etcd|rusd) `)

// readGuide returns the commands under each heading of a chapter, one per line.
func readGuide(chapter string) map[string][]string {
	sections := map[string][]string{}
	for heading, blocks := range h.Chapters("guides/migrate.md")[chapter] {
		sections[heading] = strings.Split(strings.ReplaceAll(strings.Join(blocks, "\n"), "\\\n", ""), "\n")
	}
	return sections
}

func (o *operator) reserve(n int, bin string) *h.Member {
	m := h.Need(o.ReserveAt(h.Options{Bin: bin}, fmt.Sprintf("10.0.0.%d:2379", n), fmt.Sprintf("10.0.0.%d:2380", n)))(o.t)
	giveDisk(o.t, m)
	return m
}

// logIn goes to host n, where the guide is to start a server.
func (o *operator) logIn(n int) { o.host = o.reserve(n, o.service(len(o.Members)+1)) }

// service is the script that starts the nth member.
func (o *operator) service(n int) string { return filepath.Join(o.home, fmt.Sprint("service-", n)) }

func (o *operator) follow(headings ...string) {
	for _, heading := range headings {
		if len(o.sections[heading]) == 0 {
			o.t.Fatalf("the guide has no commands under %q", heading)
		}
		o.followed = append(o.followed, heading)
		for _, command := range o.sections[heading] {
			command = strings.ReplaceAll(command, o.dataDirs, o.host.DataDir())
			switch {
			case serverCommand.MatchString(command):
				o.serve(command)
			case strings.HasPrefix(command, "systemctl stop "):
				h.Check(o.t, o.host.Terminate(h.Patience))
			default:
				o.run(command)
			}
		}
	}
}

func (o *operator) serve(command string) {
	variables := h.Need(os.ReadFile(filepath.Join(o.home, "variables")))(o.t)
	h.Check(o.t, os.WriteFile(o.service(slices.Index(o.Members, o.host)+1), fmt.Appendf(nil, "#!/bin/bash -u\n%s\nexec %s\n", variables, command), 0o700))
	h.Check(o.t, o.host.Relaunch())
}

// run executes one command, which must succeed: the guide does its own retrying.
// Variables and functions are kept for the next command.
func (o *operator) run(command string) {
	script := "set -a; . ./variables\n" + command + "\n{ export -p; declare -f; } >variables"
	cmd := exec.CommandContext(within(o.t, guideRetryTime+2*h.Patience), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = o.home, []string{"PATH=" + os.Getenv("PATH")}, time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		o.t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// settle stops the load, counts its writes, and returns what the three newest
// members have.
func (o *operator) settle() string {
	o.ledger.audit()
	members := o.Members[len(o.Members)-3:]
	for _, m := range members {
		m.ID = statusOf(o.t, m).Header.MemberId
	}
	return sameState(o.t, members)
}
