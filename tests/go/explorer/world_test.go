package explorer

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// world is one run of a plan. Only background traffic and the memory gauge run beside the steps.
type world struct {
	*lab
	t       *testing.T
	config  config
	dir     string
	members []*member
	model   *model
	archive *archive
	// background is the traffic beside the steps, if it runs.
	background *group
	// donor is the directory of another cluster, once a fault has needed one.
	donor string

	// cures end the present faults.
	cures []func()
	// skewed counts the present faults of clocks.
	skewed int
	// clockError is how far the backup's clock may be from the explorer's. It does not depend on the machine's load.
	clockError time.Duration
	// squeezed says that a fault or a setting has taken space away since the last recovery.
	squeezed bool
	// hasPrefixQuota says that the recovery has one to delete.
	hasPrefixQuota bool
	// remedied says that the present recovery has applied a remedy.
	remedied bool
	// isConfined says that each member runs in a memory cgroup, if one can be created.
	isConfined bool
	// isOverLimit says that a member has passed its memory limit, which later steps would inherit.
	isOverLimit bool
	// mayLose says that a quorum's logs are not intact, so rule 1 allows a loss. Clients wait until it is known whether
	// there was one, because their writes would take the lost revisions.
	mayLose atomic.Bool

	index int
	doing string
	found violations
	// verbose is off while a plan is shortened.
	verbose bool
}

// violation is a broken rule. Two with the same rule and kind count as the same fault.
type violation struct {
	rule         int
	kind, detail string
	step         int
}

func (v violation) title() string { return fmt.Sprintf("rule %d, %s,", v.rule, v.kind) }

func (v violation) String() string {
	return fmt.Sprintf("%s at step %d: %s", v.title(), v.step+1, v.detail)
}

type violations []violation

func (all violations) has(rule int, kind string) bool {
	return slices.ContainsFunc(all, func(v violation) bool { return v.rule == rule && v.kind == kind })
}

// report records a violation. The run goes on, to find others.
func (w *world) report(rule int, kind, format string, args ...any) {
	if !w.found.has(rule, kind) {
		w.found = append(w.found, violation{rule, kind, fmt.Sprintf(format, args...), w.index})
		w.logf("rule %d is broken: %s", rule, kind)
	}
}

type ended struct{}

// abort records a violation after which the run cannot go on.
func (w *world) abort(rule int, kind, format string, args ...any) {
	w.report(rule, kind, format, args...)
	panic(ended{})
}

// conclude ends a run in which the faults have destroyed more than any rule protects.
func (w *world) conclude(reason string) {
	w.logf("the run ends early: %s", reason)
	w.checkHistory()
	panic(ended{})
}

func (w *world) logf(format string, args ...any) {
	w.t.Helper()
	if w.verbose {
		w.t.Logf("%5.1f s  %s", time.Since(w.model.began).Seconds(), fmt.Sprintf(format, args...))
	}
}

// play runs a plan on a new cluster, and returns the rules that it broke.
func (l *lab) play(t *testing.T, p plan, verbose bool) violations {
	w := &world{lab: l, config: p.config, model: newModel(), verbose: verbose, index: -1, clockError: 5 * time.Millisecond}
	w.isConfined = isLarge(p.config) && !needsVolumes.MatchString(p.String())
	t.Run("run", func(t *testing.T) {
		w.t = t
		defer w.close()
		w.bootstrap()
		for i, s := range append(slices.Clone(p.steps), step{name: healing.name}) {
			// The last recovery is not repeated if the plan has it.
			if w.index = i; i < len(p.steps) || i == 0 || p.steps[i-1].name != healing.name {
				w.take(s)
			}
		}
		w.stopTraffic()
		w.doing = "the final checks"
		w.logf("%s", w.doing)
		for _, r := range rules {
			if r.atEnd != nil {
				r.atEnd(w)
			}
		}
	})
	return w.found
}

func (w *world) take(s step) {
	a, _ := actionNamed(s.name)
	if a.fits != nil && !a.fits(w.config) {
		return
	}
	m := w.members[max(s.member-1, 0)%len(w.members)]
	if s.member == 0 {
		m = w.leader()
	}
	w.doing = s.name
	w.logf("step %d: %s on %s", w.index+1, s, m.Name)
	a.do(w, turn{dice(s.name, s.salt), s.variant, m})
	w.startTraffic()
	for _, r := range rules {
		if r.afterStep != nil {
			r.afterStep(w)
		}
	}
	w.markMoment()
}

func (w *world) close() {
	if cause := recover(); cause != nil && cause != (ended{}) {
		panic(cause)
	}
	w.stopTraffic()
	for _, m := range w.members {
		m.kill()
	}
	for _, m := range w.members {
		if len(w.found) > 0 && w.verbose {
			w.logf("the last warnings of %s:\n%s", m.Name, strings.Join(last(m.warnings(0), 8), "\n"))
			if log, err := os.ReadFile(m.LogPath()); err == nil && out != "" {
				os.WriteFile(filepath.Join(out, w.name+"-"+m.Name+".log"), log, 0o644)
			}
		}
	}
	w.cure()
}

// bootstrap starts the cluster, and gives it some data and a backup.
func (w *world) bootstrap() {
	// The directories of package testing have names that are not valid in a URL.
	w.dir = h.Need(os.MkdirTemp("", "rusd-explorer-"))(w.t)
	w.t.Cleanup(func() { os.RemoveAll(w.dir) })
	w.archive = w.newArchive()
	cluster := &h.Cluster{}
	w.t.Cleanup(cluster.Close)
	for range map[bool]int{false: 1, true: 3}[w.config.has("members")] {
		w.members = append(w.members, w.newMember(cluster))
	}
	for _, m := range w.members {
		w.launch(m)
	}
	for _, m := range w.members {
		if err := m.WaitReady(patience); err != nil {
			w.abort(6, "a new cluster does not start", "%s: %v\n%s", m.Name, err, m.LogTail(3))
		}
		h.Check(w.t, m.AwaitClusterVersion())
		m.hasJoined = len(w.members) > 1
	}
	if w.config["security"] == "auth" {
		w.enableAuth()
	}
	first := turn{dice(), "", w.members[0]}
	w.write(first)
	if w.config.has("etcd") {
		// A hash makes etcd commit its backend. Adoption refuses one that has no cluster version yet.
		for _, m := range w.members {
			h.Check(w.t, h.Until(patience, func() error {
				_, err := pb.NewMaintenanceClient(m.Conn).Hash(w.within(attempt), &pb.HashRequest{})
				return err
			}))
		}
		w.adopt(first)
	}
	w.recover()
	for _, m := range w.members {
		m.past = w.scratch("past")
		copyTree(m.dataDir, m.past)
	}
	w.write(first)
}

// enableAuth needs no login afterwards, because the certificate is root's.
func (w *world) enableAuth() {
	auth := pb.NewAuthClient(w.members[0].Conn)
	h.Check(w.t, h.Until(patience, func() error {
		ctx := w.within(attempt)
		// These fail if an earlier attempt has made them. The last call proves all.
		auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"})
		auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"})
		auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, err := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		return err
	}))
}

// path names a file of the run. With paths=spaces, a shell would split it.
func (w *world) path(name string) string {
	if w.config.has("paths") {
		name += " copy"
	}
	return filepath.Join(w.dir, name)
}

// scratch makes a new empty directory.
func (w *world) scratch(name string) string {
	return h.Must(os.MkdirTemp(w.dir, filepath.Base(w.path(name))))
}

func (w *world) tls() *h.Certificate {
	if w.config.has("security") {
		return w.certificate
	}
	return nil
}

// until keeps a fault in place until the next step "heal".
func (w *world) until(cure func()) { w.cures = append(w.cures, cure) }

func (w *world) cure() {
	for _, cure := range slices.Backward(w.cures) {
		cure()
	}
	w.cures = nil
}

func (w *world) isCalm() bool { return len(w.cures) == 0 }

// timeout is for one attempt at something that faults may rightly prevent.
func (w *world) timeout() time.Duration {
	if w.hasQuorum() {
		return attempt
	}
	return 500 * time.Millisecond
}

func (w *world) within(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	w.t.Cleanup(cancel)
	return ctx
}

// serving are the members that run and that no fault keeps from serving.
func (w *world) serving() []*member {
	return slices.DeleteFunc(slices.Clone(w.members), func(m *member) bool { return !m.Running() || m.hindered > 0 })
}

func (w *world) hasQuorum() bool { return 2*len(w.serving()) > len(w.members) }

// via is the member to which a step sends its requests: its own, unless another has better prospects.
func (w *world) via(m *member) *member {
	if serving := w.serving(); len(serving) > 0 && !slices.Contains(serving, m) {
		return serving[0]
	}
	return m
}

// leader is the member that says that it leads, or else the first.
func (w *world) leader() *member {
	for _, m := range w.serving() {
		if status, err := m.Status(); err == nil && status.Leader == status.Header.MemberId {
			return m
		}
	}
	return w.members[0]
}

// group is goroutines that end together.
type group struct {
	sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc
}

func newGroup() *group {
	g := &group{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// every repeats something, with pauses, until the group stops.
func (g *group) every(pause time.Duration, do func()) {
	g.Go(func() {
		for g.ctx.Err() == nil {
			do()
			select {
			case <-time.After(pause):
			case <-g.ctx.Done():
			}
		}
	})
}

func (g *group) stop() {
	g.cancel()
	g.Wait()
}

// eventually is h.Until for looks that start processes.
func eventually(limit time.Duration, look func() error) error {
	return h.Until(limit, func() error {
		err := look()
		if err != nil {
			time.Sleep(300 * time.Millisecond)
		}
		return err
	})
}

func last[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }
