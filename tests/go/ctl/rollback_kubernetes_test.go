package ctl

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

const (
	identityLease = "/a/leases/kube-system/apiserver-"
	webhook       = "/a/validatingwebhookconfigurations/w"
)

func startForQuietPeriods(t *testing.T) tenants {
	if testing.Short() {
		t.Skip("it waits for 15 s or more")
	}
	return startTenants(t, ofRusd())
}

// Nothing indicates Kubernetes before the first write, so there is no first quiet period.
func TestRollbackStopsForAnAPIServerThatAdmissionHasBlocked(t *testing.T) {
	c := startTenants(t, ofRusd())
	restored := []string{
		"/a/mutatingadmissionpolicies/p=1", "/a/mutatingadmissionpolicybindings/b=1", "/a/mutatingwebhookconfigurations/w=1",
		"/a/validatingadmissionpolicies/p=1", "/a/validatingadmissionpolicybindings/b=1",
	}
	target := c.set(append(restored, "/a/changed=1")...)
	for _, pair := range restored {
		c.set(strings.TrimSuffix(pair, "1"))
	}
	c.set("/a/changed=2", "/a/created=2", webhook+"=broken")
	blocked := " --endpoints=" + h.Tap(t, c.server, func(string, int) error {
		if state := c.state(); len(state) == 2+len(restored) && slices.Equal(state[2:], restored) {
			c.set(identityLease + "1=renewed")
		}
		return nil
	})
	c.run("rollback /a/ --yes --save=plan"+blocked+target, 2, "API server is running", "Keys were written", "--finish or the --undo")
	c.has(append([]string{"/a/changed=2", "/a/created=2", identityLease + "1=renewed"}, restored...)...)
	c.set(identityLease + "1")
	if out := c.run("rollback --finish=plan --yes --allow-running-api-servers", 0, "8 of 8"); strings.Contains(out, "Checking") {
		t.Errorf("it has waited despite the flag: %s", out)
	}
}

func TestRollbackStopsBetweenBatchesForAnAPIServer(t *testing.T) {
	c := startForQuietPeriods(t)
	target := c.set(append(numberedKeys(200, "1"), identityLease+"1=1")...)
	c.set(numberedKeys(200, "2")...)
	tap := h.Tap(t, c.server, func(method string, number int) error {
		if method == "Txn" && number == 1 {
			c.set(identityLease + "1=2")
			// This makes the next check due.
			time.Sleep(time.Second)
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+target, 2, "API server is running", "Keys were written")
	c.has(slices.Concat(numberedKeys(128, "1"), numberedKeys(200, "2")[128:], []string{identityLease + "1=2"})...)
}

// The rollback's own write of the first lease is newer than the renewal of the second.
func TestRollbackChecksForAnAPIServerAtTheEnd(t *testing.T) {
	c := startForQuietPeriods(t)
	target := c.set(identityLease+"1=1", identityLease+"2=1")
	c.set(identityLease+"1=2", identityLease+"2=2")
	tap := h.Tap(t, c.server, func(method string, number int) error {
		if method == "Txn" && number == 1 {
			c.set(identityLease + "2=3")
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+target, 2, "renewed "+identityLease+"2", "Keys were written")
}

func TestRollbackOfAStoppedControlPlaneIgnoresItsOwnLeases(t *testing.T) {
	c := startForQuietPeriods(t)
	target := c.set(append(numberedKeys(300, "1"), identityLease+"1=1", identityLease+"2=1")...)
	old := c.state()
	c.set(append(numberedKeys(300, "2"), identityLease+"1=longer", identityLease+"2", identityLease+"3=2", webhook+"=broken")...)
	before := c.state()
	c.run("rollback /a/ --yes --save=plan"+target, 0, "15 s more", "304 of 304")
	c.has(old...)
	c.run("rollback --undo=plan --yes", 0, "15 s more", "304 of 304")
	c.has(before...)
}

func TestRollbackRestoresAWebhookAtAFullQuota(t *testing.T) {
	c := startForQuietPeriods(t)
	target := c.set(webhook + "=1")
	c.set(webhook, "/a/new=2")
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := execute(h.RusdctlBin(), "quota", "set", "/a/", "--max-keys=1", "--endpoints="+c.server.Addr)
		return err
	}))
	if out := c.run("rollback /a/ --yes"+target, 0, "2 of 2"); strings.Count(out, "15 s more") != 2 {
		t.Errorf("want a wait before the deletion, and one after the webhook: %s", out)
	}
	c.has(webhook + "=1")
}

func TestRollbackAdvisesOnNodesPrefixesAndOtherClusters(t *testing.T) {
	c := startTenants(t, ofRusd())
	const node = `={"apiVersion":"v1","kind":"Node","metadata":{"name":"n"}}`
	target := c.set("/a/minions/changed"+node, "/a/minions/gone"+node)
	c.set("/a/minions/changed"+node+" ", "/a/minions/gone", "/a/minions/newer"+node, "/a/example.com/nodes/custom"+node,
		"/a/pods/minions/web="+storedPod("1", "n1", ""), "/b/minions/sealed=k8s:enc:aescbc:v1:k:1",
		"/c/minions/compressed=\x00k8s", "/salt/minions/plain=1", "bare/k=1")
	c.run("rollback /a/ --dry-run"+target, 0, "Node newer will be deleted: restart its kubelet")
	c.run("rollback / --dry-run -wjson"+target, 0, `"deleted_nodes": [ "newer", "sealed", "compressed" ]`)

	if out := c.run("rollback a/ --yes"+target, 2, "try /a/"); strings.Contains(out, "--allow-empty") {
		t.Errorf("there is nothing to delete: %s", out)
	}
	c.setLeased("leased/k")
	for _, prefix := range []string{"bare/", "leased/", "/none/"} {
		c.run("rollback --yes "+prefix+target, 2, "--allow-empty")
	}

	// The tenth read is in the quiet period, and its failure ends that early.
	tap := h.Tap(t, c.server, func(method string, number int) error {
		if method == "Range" && number > 9 {
			return errors.New("etcdserver: permission denied")
		}
		return nil
	})
	c.run("rollback /a/ --yes --endpoints="+tap+target, 2, "With --etcd-servers-overrides")
}
