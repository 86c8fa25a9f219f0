package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"rusd/tests/harness"
)

// side is one of two clusters that are in the same situation.
type side struct {
	*harness.Cluster
	label string
	kind  harness.Options
	// names stand for what is bound to differ: ids and URLs.
	names harness.Renderer
	// cluster is the cluster's id.
	cluster uint64
	// added are the ids of members that were added and never started, by port.
	added map[string]uint64
}

// row is one call, made on both sides, and what it proves.
type row struct {
	title string
	call  func(*side) string
}

// pair founds both clusters at once. The first member of each leads.
func pair(t *testing.T, timings []string) [2]*side {
	t.Helper()
	sides := [2]*side{
		{label: "etcd", kind: harness.Options{Bin: harness.EtcdBin()}},
		{label: "rusd", kind: harness.Options{Bin: harness.SubjectBin()}},
	}
	var errs [2]error
	var wg sync.WaitGroup
	for i, s := range sides {
		wg.Go(func() {
			s.Cluster, errs[i] = harness.StartCluster(slices.Repeat([]harness.Options{s.kind}, 3), timings...)
			if errs[i] == nil {
				errs[i] = s.begin()
			}
		})
	}
	wg.Wait()
	for i, s := range sides {
		if s.Cluster != nil {
			t.Cleanup(s.Close)
		}
		if errs[i] != nil {
			t.Errorf("%s: %v", s.label, errs[i])
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	for _, s := range sides {
		s.names = harness.Renderer{IDs: map[uint64]string{}, Text: map[string]string{}}
		s.added = map[string]uint64{}
		for _, m := range s.Members {
			s.name(m)
		}
		one, err := s.Members[0].Status()
		if err != nil {
			t.Fatal(err)
		}
		s.cluster = one.Header.ClusterId
		s.called(s.cluster, "CLUSTER")
		// rusd has the version of etcd that it was made after.
		s.names.Text[one.Version] = "VERSION"
	}
	return sides
}

// begin waits until the first member leads and the members have agreed on the
// cluster's version, which takes a moment.
func (s *side) begin() error {
	if err := s.Lead(s.Members[0]); err != nil {
		return err
	}
	return harness.Until(harness.Patience, func() error {
		for _, m := range s.Members {
			if said := s.get(m.ClientURL + "/version"); !strings.Contains(said, `"etcdcluster":"3.7.0"`) {
				return errors.New(said)
			}
		}
		return nil
	})
}

func (s *side) name(m *harness.Member) {
	s.names.Text[m.PeerURL] = m.Name + "-peer"
	s.names.Text[m.ClientURL] = m.Name + "-client"
	s.called(m.ID, m.Name)
}

func (s *side) called(id uint64, name string) {
	if id != 0 {
		s.names.IDs[id] = name
		s.names.Text[fmt.Sprint(id)] = name
		s.names.Text[fmt.Sprintf("%x", id)] = name
	}
}

// compare makes the calls one after the other, on both sides at once.
func compare(t *testing.T, sides [2]*side, rows []row) {
	for _, r := range rows {
		verdict(t, r.title, each(sides, r.call))
	}
}

// compareAtOnce is for calls that wait for a time-out and change nothing.
func compareAtOnce(t *testing.T, sides [2]*side, rows []row) {
	answers := make([][2]string, len(rows))
	var wg sync.WaitGroup
	for i, r := range rows {
		wg.Go(func() { answers[i] = each(sides, r.call) })
	}
	wg.Wait()
	for i, r := range rows {
		verdict(t, r.title, answers[i])
	}
}

func each(sides [2]*side, call func(*side) string) (answers [2]string) {
	var wg sync.WaitGroup
	for i, s := range sides {
		wg.Go(func() { answers[i] = call(s) })
	}
	wg.Wait()
	return answers
}

func verdict(t *testing.T, title string, answers [2]string) {
	t.Run(title, func(t *testing.T) {
		d := known(title)
		same := answers[0] == answers[1]
		switch {
		case same && d != nil && !harness.SelfCheck():
			t.Errorf("no longer differs, so strike it from the differences: %s", answers[0])
		case same:
			t.Log(answers[0])
		case d != nil:
			t.Logf("%s\netcd: %s\nrusd: %s", d.reason, answers[0], answers[1])
		default:
			t.Errorf("\netcd: %s\nrusd: %s", answers[0], answers[1])
		}
	})
}

// answer writes a reply or an error with names in place of ids.
func (s *side) answer(reply proto.Message, err error) string {
	if err != nil {
		e := status.Convert(err)
		return fmt.Sprintf("%s: %s", e.Code(), s.text(e.Message()))
	}
	order := ""
	if list, ok := reply.(interface{ GetMembers() []*pb.Member }); ok {
		// By id, which says nothing when ids differ.
		byID := func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) }
		if !slices.IsSortedFunc(list.GetMembers(), byID) {
			order = "NOT BY ID "
		}
		slices.SortFunc(list.GetMembers(), func(a, b *pb.Member) int {
			return cmp.Compare(s.text(a.PeerURLs[0]), s.text(b.PeerURLs[0]))
		})
	}
	return order + s.names.Render(reply)
}

func (s *side) text(text string) string {
	for from, to := range s.names.Text {
		text = strings.ReplaceAll(text, from, to)
	}
	return text
}

// ask makes a unary call, with metadata in pairs.
func ask[Q any, R proto.Message](s *side, method func(context.Context, *Q, ...grpc.CallOption) (R, error), request *Q, md ...string) string {
	ctx, cancel := soon()
	defer cancel()
	asked := time.Now()
	reply, err := method(metadata.AppendToOutgoingContext(ctx, md...), request)
	// The server knows of the deadline, and may be the first to tell.
	if time.Since(asked) > callTimeout-time.Second/10 {
		return "no answer while the client waits"
	}
	return s.answer(reply, err)
}

var browser = http.Client{Timeout: callTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// changing is what differs from one look to the next. The storage's version
// follows the cluster's after some seconds in etcd.
var changing = regexp.MustCompile(`"(storage)":"[^"]*"`)

// get asks over HTTP. Lists are put in order: etcd has members by id, and checks
// at random.
func (s *side) get(url string) string {
	response, err := browser.Get(url)
	return s.page(response, err)
}

func (s *side) page(response *http.Response, err error) string {
	if err != nil {
		return "no answer: " + s.text(err.Error())
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "half an answer: " + s.text(err.Error())
	}
	text := strings.TrimSpace(changing.ReplaceAllString(s.text(string(body)), `"$1":"SOME"`))
	if objects, ok := strings.CutPrefix(text, "[{"); ok {
		text = strings.ReplaceAll(strings.TrimSuffix(objects, "}]"), "},{", "\n")
	}
	lines := strings.Split(text, "\n")
	slices.Sort(lines)
	return fmt.Sprintf("%d %q %s", response.StatusCode, response.Header.Get("Content-Type"), strings.Join(lines, "\n"))
}

// settled waits until the member counts all others as healthy, or until it does
// not. It asks for a change that is refused for another reason once they are.
func (s *side) settled(at int, healthy bool) string {
	err := harness.Until(harness.Patience, func() error {
		refused := s.add(at, false, s.Members[at-1].PeerURL)
		if strings.Contains(refused, "unhealthy cluster") == healthy {
			return fmt.Errorf("m%d says: %s", at, refused)
		}
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return ""
}
