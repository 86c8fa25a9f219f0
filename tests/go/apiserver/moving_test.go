package apiserver

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// resume watches the ConfigMaps from a revision, as an informer does after a lost connection. It creates one meanwhile,
// and returns what the watch has sent when the API server ends it.
func (p *plane) resume(revision, name string) (events []string) {
	body := h.Need(p.api.open("GET", configMaps+"?watch=true&timeoutSeconds=10&resourceVersion="+revision, ""))(p.t)
	defer body.Close()
	p.call("POST", configMaps, fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
	for decoder := json.NewDecoder(body); ; {
		var e struct {
			Type   string
			Object struct {
				Reason   string
				Metadata struct{ Name string }
			}
		}
		if decoder.Decode(&e) != nil {
			return events
		}
		events = append(events, e.Type+" "+e.Object.Reason+e.Object.Metadata.Name)
	}
}

func (p *plane) revision() string {
	var list struct {
		Metadata struct{ ResourceVersion string }
	}
	h.Check(p.t, p.api.call("GET", configMaps, "", &list))
	return list.Metadata.ResourceVersion
}

// hasAccount succeeds once the controller manager's informer has seen a namespace.
func (p *plane) hasAccount(namespace string) error {
	time.Sleep(200 * time.Millisecond)
	return p.api.call("GET", "/api/v1/namespaces/"+namespace+"/serviceaccounts/default", "", nil)
}

func (p *plane) addNamespace(name string) {
	p.call("POST", "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"test": ""}}}`, name))
}

// moveControlPlane follows the runbook while a controller manager keeps running.
func moveControlPlane(t *testing.T, isTargetAbove bool) {
	namespace.IP(t, "link set lo up")
	var members [2]*h.Member
	for n := range members {
		c := h.Need(h.StartCluster([]h.Options{{Bin: h.SubjectBin()}}, fmt.Sprint("--initial-cluster-token=", n)))(t)
		t.Cleanup(c.Close)
		members[n] = c.Members[0]
	}
	source, target := members[0], members[1]
	ahead := h.Connect(t, map[bool]*h.Member{true: target, false: source}[isTargetAbove].Server, "")
	for range 2000 {
		h.Must(ahead.Client.Put(ahead.Ctx, "/other/key", ""))
	}
	p := &plane{t: t, api: newServer(t, []*h.Member{source})}
	p.api.start(t)
	config := h.File(t, fmt.Appendf(nil, kubeconfig, p.api.url, p.api.caFile, p.api.token))
	startControllers := func() func() {
		return launch(t, "kube-controller-manager", "--kubeconfig="+config, "--leader-elect=false", "--secure-port=0",
			"--controllers=serviceaccount-controller")
	}
	stopControllers := startControllers()
	const secrets, events = "/api/v1/namespaces/shop/secrets", "/api/v1/namespaces/shop/events"
	p.addNamespace("shop")
	h.Check(t, h.Until(6*h.Patience, func() error { return p.hasAccount("shop") }))
	p.call("POST", secrets, `{"metadata": {"name": "deleted"}}`)
	p.call("POST", events, `{"metadata": {"name": "leased"}, "involvedObject": {"namespace": "shop"}}`)

	move := h.NewMove(t, source.Server, target.Server, "FROM=/registry/", "TO=/tenant/")
	move.Follow("Copy while the tenant runs", "0 to change, 0 to delete", "equals the export")
	p.call("DELETE", secrets+"/deleted", "")
	p.call("POST", secrets, `{"metadata": {"name": "new"}, "stringData": {"n": "1"}}`)
	want, oldRevision := p.objects(), p.revision()
	p.api.stop()
	order := map[bool]string{true: "is above", false: "is not above"}[isTargetAbove]
	move.Follow("Copy the last changes", order, "Secret shop 1 0 1", "equals the export")
	move.Follow("Copy the keys that have a lease")
	move.Follow("Compare the clusters", "already equals the export")
	source.Kill()

	at := slices.IndexFunc(p.api.flags, func(flag string) bool { return strings.HasPrefix(flag, "--etcd-servers=") })
	p.api.flags = slices.Replace(p.api.flags, at, at+1, "--etcd-servers="+target.ClientURL, "--etcd-prefix=/tenant")
	p.api.start(t)
	if got := p.objects(); !maps.Equal(got, want) {
		t.Fatalf("the tenant has\n%v, not\n%v", got, want)
	}
	p.call("GET", events+"/leased", "")
	client := h.Connect(t, target.Server, "")
	if kvs := h.Must(client.Client.Get(client.Ctx, "/tenant/events/shop/leased")).Kvs; kvs[0].Lease == 0 {
		t.Fatal("the Event would never expire")
	}

	p.addNamespace("later")
	wantEvents := map[bool][]string{true: {"ERROR Expired"}}[isTargetAbove]
	if got := p.resume(oldRevision, "first"); !slices.Equal(got, wantEvents) {
		t.Fatalf("a watch from the source's revision gets %q, not %q", got, wantEvents)
	}
	if got := p.resume(p.revision(), "second"); !slices.Equal(got, []string{"ADDED second"}) {
		t.Fatalf("a watch from the target's revision gets %q", got)
	}
	if !isTargetAbove {
		// Its watch is the first one above, unless an error has happened to make the informer list again.
		t.Log("the service account before the restart: ", p.hasAccount("later"))
		stopControllers()
		startControllers()
	}
	h.Check(t, h.Until(6*h.Patience, func() error { return p.hasAccount("later") }))
}

func TestAfterAMoveToAHigherRevisionAnInformerListsAgain(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) { moveControlPlane(t, true) })
}

func TestAfterAMoveToALowerRevisionAnInformerNeedsARestart(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) { moveControlPlane(t, false) })
}
