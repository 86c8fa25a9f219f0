package kubernetes

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"rusd/tests/harness"
)

// check is something that users of Kubernetes rely on.
type check struct {
	name string
	run  func(scope)
}

type outcome struct {
	err  error
	took time.Duration
}

func (o outcome) String() string {
	if o.err != nil {
		return "FAILS"
	}
	return fmt.Sprintf("%.1f s", o.took.Seconds())
}

// checkFlags are what an apiserver under checks has beyond kubeadm's flags.
func checkFlags(t *testing.T) []string {
	key := make([]byte, 32)
	rand.Read(key)
	encryption := fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: [secrets], providers: [secretbox: {keys: [{name: a, secret: %q}]}]}]`,
		base64.StdEncoding.EncodeToString(key))
	return []string{
		"--encryption-provider-config=" + harness.File(t, encryption), "--watch-cache-sizes=secrets#0",
		"--event-ttl=5s", "--etcd-compaction-interval=0",
	}
}

func TestChecksOnOneMember(t *testing.T) {
	compare(t, rusd, 1, slices.Concat(compactionChecks, faultChecks))
}

func TestChecksOnThreeMembers(t *testing.T) {
	compare(t, rusd, 3, slices.Concat(compactionChecks, clusterChecks, faultChecks))
}

func TestChecksThroughTheProxy(t *testing.T) {
	compare(t, proxied, 3, slices.Concat(compactionChecks, clusterChecks, proxyChecks, faultChecks))
}

// compare makes the checks on both products. All have to pass on rusd, but one
// that fails on etcd does not count.
func compare(t *testing.T, subject product, members int, disturbing []check) {
	t.Parallel()
	calm := slices.Concat(planeChecks, workloadChecks, watchChecks, listChecks, writeChecks)
	var outcomes [2][]outcome
	insist(t, func() {
		parallel(2, 2, func(i int) {
			outcomes[i] = startPlane(t, []product{etcd, subject}[i], members, checkFlags(t)...).undergo(calm, disturbing)
		})
	})
	table, counted := "| check | etcd | rusd |\n|---|---:|---:|\n", 0
	for i, c := range slices.Concat(calm, disturbing) {
		onEtcd, onRusd := outcomes[0][i], outcomes[1][i]
		table += fmt.Sprintf("| %s | %v | %v |\n", c.name, onEtcd, onRusd)
		switch {
		case onRusd.err != nil:
			t.Errorf("%s:\nrusd: %v\netcd: %v", c.name, onRusd.err, onEtcd.err)
		case onEtcd.err != nil:
			t.Logf("%s does not count:\netcd: %v", c.name, onEtcd.err)
		default:
			counted++
		}
	}
	t.Logf("%d of %d checks pass on both\n%s", counted, len(outcomes[0]), table)
	if counted < 40 {
		t.Error("fewer than 40 checks count")
	}
}

// unavailable is what any store may answer when its machine stalls. A check that
// meets it is made once more; one that got a wrong answer never is.
var unavailable = regexp.MustCompile(
	`etcdserver: (leader changed|no leader|request timed out)|Timeout: request did not complete|evaluation timed out`)

// onlyUnavailable looks at each of errors that were joined.
func onlyUnavailable(err error) bool {
	for line := range strings.Lines(err.Error()) {
		if !unavailable.MatchString(line) {
			return false
		}
	}
	return true
}

// undergo makes the calm checks side by side, and then the others in turn.
func (p *plane) undergo(calm, disturbing []check) []outcome {
	judge := func(c check) outcome {
		began := time.Now()
		err := attempt(func() { c.run(p.newScope()) })
		return outcome{err, time.Since(began)}
	}
	outcomes := make([]outcome, len(calm))
	parallel(len(calm), 8, func(i int) { outcomes[i] = judge(calm[i]) })
	for i, o := range outcomes {
		if o.err != nil && onlyUnavailable(o.err) {
			p.store.t.Logf("%s is repeated after: %v", calm[i].name, o.err)
			outcomes[i] = judge(calm[i])
		}
	}
	var last outcome
	for _, c := range disturbing {
		if last.err == nil {
			last = judge(c)
		} else {
			last.err = errors.New("not tried on what an earlier failure left")
		}
		outcomes = append(outcomes, last)
	}
	return outcomes
}
