package memory

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"rusd/tests/harness"
)

// The members hold the same amount of data throughout, while everything that has a name or an ID comes and goes.
func TestNothingGrowsWithAge(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes three minutes")
	}
	kind := harness.Options{Bin: harness.SubjectBin(), Flags: []string{
		fmt.Sprint("--memory-limit=", limitBytes), "--bcrypt-cost=4", "--strict-reconfig-check=false", "--backup-url=file://" + t.TempDir(),
	}}
	c := start(t, kind, kind, kind)
	oldest, samples := c.Members[0], map[string][]int{}
	harness.Connect(t, oldest.Server, "").EnableAuth(t)
	for round, began := 0, time.Now(); round < 40 || time.Since(began) < 3*time.Minute; round++ {
		root := harness.Connect(t, oldest.Server, "root")
		useAndRemoveUser(t, root, oldest, fmt.Sprint("job-", round))
		addAndRemoveLearner(t, root, oldest)
		root.Client.Close()
		// Stopping the leader also moves the leadership.
		other := c.Members[1+round%2]
		harness.Check(t, other.Terminate(harness.Patience))
		harness.Check(t, other.Relaunch())
		harness.Check(t, harness.Until(harness.Patience, func() error {
			if health := other.Page("/health"); !strings.Contains(health, `"true"`) {
				return fmt.Errorf("%s is not healthy: %s", other.Name, health)
			}
			return nil
		}))
		for name, now := range map[string]int{
			"MiB of anonymous memory": int(harness.Anonymous(oldest.Pid()) >> 20),
			"lines of metrics":        strings.Count(oldest.Metrics(), "\n"),
			"threads":                 threadsOutsideBackupPool(t, oldest),
			"open files":              len(harness.Need(os.ReadDir(fmt.Sprintf("/proc/%d/fd", oldest.Pid())))(t)),
		} {
			samples[name] = append(samples[name], now)
		}
	}
	for name, all := range samples {
		// Caches fill in the first quarter. The minimum leaves out what is only in flight.
		young, old := slices.Max(all[len(all)/4:len(all)/2]), slices.Min(all[len(all)*7/8:])
		t.Logf("%s: %d, and %d after %d rounds", name, young, old, len(all))
		if old > young+young/20+4 {
			t.Errorf("%s grow: %v", name, all)
		}
	}
}

// threadsOutsideBackupPool also checks that pool against a fixed bound. The pool grows once, after about two minutes,
// when the backup first deletes files. It deletes ten at a time.
func threadsOutsideBackupPool(t *testing.T, m *harness.Member) int {
	const poolMax = 16
	threads, pooled := harness.Need(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/comm", m.Pid())))(t), 0
	for _, path := range threads {
		if name, err := os.ReadFile(path); err == nil && string(name) == "backup-io\n" {
			pooled++
		}
	}
	if len(threads) == 0 || pooled > poolMax {
		t.Fatalf("%s has %d threads, and %d are in the backup's pool", m.Name, len(threads), pooled)
	}
	return len(threads) - pooled
}

// useAndRemoveUser has a new user log in, lock, watch and write under a lease. It then removes all that, and compacts.
func useAndRemoveUser(t *testing.T, root harness.Contents, m *harness.Member, user string) {
	harness.Need(root.Client.UserAdd(root.Ctx, user, "secret"))(t)
	harness.Need(root.Client.UserGrantRole(root.Ctx, user, "root"))(t)
	var revision int64
	for login := range 10 {
		c, prefix := harness.Connect(t, m.Server, user), fmt.Sprintf("/%s-%d/", user, login)
		session := harness.Need(concurrency.NewSession(c.Client))(t)
		lock := concurrency.NewMutex(session, prefix+"lock")
		harness.Check(t, lock.Lock(c.Ctx))
		events := c.Client.Watch(c.Ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(lock.Header().Revision+1))
		for n := range 10 {
			put := harness.Need(c.Client.Put(c.Ctx, string(keyOf(prefix, n)), string(valueOf(n, 10_000)), clientv3.WithLease(session.Lease())))(t)
			revision = put.Header.Revision
			if got := <-events; len(got.Events) != 1 {
				t.Fatalf("expected the event of revision %d, got %v", revision, got)
			}
		}
		harness.Check(t, session.Close())
		c.Client.Close()
	}
	harness.Need(root.Client.UserDelete(root.Ctx, user))(t)
	harness.Need(root.Client.Compact(root.Ctx, revision))(t)
}

// addAndRemoveLearner returns once the member's metrics have forgotten the learner.
func addAndRemoveLearner(t *testing.T, root harness.Contents, m *harness.Member) {
	url := fmt.Sprint("http://127.0.0.1:", harness.Need(harness.FreePorts(1))(t)[0])
	id := harness.Need(root.Client.MemberAddAsLearner(root.Ctx, []string{url}))(t).Member.ID
	awaitSeries := func(wanted bool) {
		harness.Check(t, harness.Until(harness.Patience, func() error {
			if strings.Contains(m.Metrics(), fmt.Sprintf(`"%x"`, id)) != wanted {
				return fmt.Errorf("the metrics name the learner %x: %t", id, !wanted)
			}
			return nil
		}))
	}
	awaitSeries(true)
	harness.Need(root.Client.MemberRemove(root.Ctx, id))(t)
	awaitSeries(false)
}
