// Package apiserver runs a packaged kube-apiserver on three members. `scripts/tools.sh helm` installs it.
package apiserver

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// fullFor is how long the follower's disk is full.
const fullFor = time.Minute

const configMaps = "/api/v1/namespaces/default/configmaps"

type object struct {
	Metadata struct{ Name string }
	Data     struct{ State string }
}

type event struct {
	Type   string
	Object object
}

// load writes through each API server in turn. It checks each write with a list and a watch at all of them.
type load struct {
	t       *testing.T
	servers []*server
	watches []chan event
	objects int
}

func (l *load) add(s *server) {
	body, events := h.Need(s.open("GET", configMaps+"?watch=true&timeoutSeconds=86400", ""))(l.t), make(chan event, 1)
	l.servers, l.watches = append(l.servers, s), append(l.watches, events)
	go func() {
		defer body.Close()
		defer close(events)
		for decoder, e := json.NewDecoder(body), (event{}); decoder.Decode(&e) == nil; e = (event{}) {
			events <- e
		}
	}()
}

// expect checks the next event, and the list that must follow it.
func (l *load) expect(want event) {
	for i, s := range l.servers {
		var list struct{ Items []object }
		h.Check(l.t, s.call("GET", configMaps, "", &list))
		wanted := []object{want.Object}
		if want.Type == "DELETED" {
			wanted = nil
		}
		if !slices.Equal(list.Items, wanted) {
			l.t.Fatalf("API server %d lists %v after %v", i, list.Items, want)
		}
		select {
		case got := <-l.watches[i]:
			if got != want {
				l.t.Fatalf("the watch at API server %d has %v, not %v", i, got, want)
			}
		case <-time.After(h.Patience):
			l.t.Fatalf("the watch at API server %d lacks %v", i, want)
		}
	}
}

// run creates, changes and deletes at least six objects, and continues for the duration.
func (l *load) run(phase string, duration time.Duration) {
	first := l.objects
	for end := time.Now().Add(duration); l.objects < first+6 || time.Now().Before(end); l.objects++ {
		var o object
		o.Metadata.Name = fmt.Sprint("object-", l.objects)
		s, own := l.servers[l.objects%len(l.servers)], configMaps+"/"+o.Metadata.Name
		for _, write := range [][3]string{{"POST", configMaps, "ADDED"}, {"PUT", own, "MODIFIED"}} {
			o.Data.State = write[2]
			body := fmt.Sprintf(`{"metadata": {"name": %q}, "data": {"state": %q}}`, o.Metadata.Name, o.Data.State)
			h.Check(l.t, s.call(write[0], write[1], body, nil))
			l.expect(event{write[2], o})
		}
		h.Check(l.t, s.call("DELETE", own, "", nil))
		l.expect(event{"DELETED", o})
		time.Sleep(500 * time.Millisecond)
	}
	l.t.Logf("%s: %d objects", phase, l.objects-first)
}

func awaitReadyz(t *testing.T, m *h.Member, status int) {
	h.Check(t, h.Until(h.Patience, func() error {
		response, err := (&http.Client{Timeout: h.Patience}).Get(m.ClientURL + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != status {
			return errors.New("/readyz: " + response.Status)
		}
		return nil
	}))
}

// One API server knows all members. The other knows only the one whose disk fills, as with kubeadm. Each fault begins
// between two requests, because a write that is in flight then may fail.
func TestFaultsOfOneMemberFailNoRequest(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		const diskBytes = 512 << 20
		namespace.IP(t, "link set lo up")
		disk := namespace.Mount(t, filepath.Join(t.TempDir(), "data"), diskBytes)
		kind := h.Options{Bin: h.SubjectBin()}
		small := h.Options{Bin: kind.Bin, Flags: []string{"--data-dir=" + disk.Dir}}
		c := h.Need(h.StartCluster([]h.Options{small, kind, kind}))(t)
		t.Cleanup(c.Close)
		follower, leader := c.Members[0], c.Members[1]
		l := &load{t: t}
		l.add(startServer(t, c.Members...))
		l.add(startServer(t, follower))
		l.run("healthy", 0)

		h.Check(t, c.Lead(leader))
		disk.Fill()
		awaitReadyz(t, follower, http.StatusServiceUnavailable)
		l.run("a full follower", fullFor)
		disk.Resize(diskBytes)
		l.run("it catches up", 0)
		awaitReadyz(t, follower, http.StatusOK)

		h.Check(t, c.Lead(leader))
		leader.Kill()
		h.Need(c.Leader())(t)
		l.run("a killed leader", 0)
		h.Check(t, leader.Restart())
		l.run("it restarts", 0)
	})
}
