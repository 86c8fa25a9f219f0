// Package neighbours puts a rusd beside members of etcd that it must refuse, or
// find out, and sends both the requests that they might apply differently. It
// needs `scripts/tools.sh older-etcd`.
package neighbours

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	h "rusd/tests/harness"
)

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "4")
	os.Exit(m.Run())
}

func etcd(flags ...string) h.Options { return h.Options{Bin: h.EtcdBin(), Flags: flags} }
func rusd(flags ...string) h.Options { return h.Options{Bin: h.SubjectBin(), Flags: flags} }
func older(minor string) h.Options   { return h.Options{Bin: h.EtcdBin() + "-" + minor} }

// street is a cluster of one voter, who therefore leads, and its learners.
type street struct {
	*testing.T
	*h.Cluster
	leader *h.Member
}

func found(t *testing.T, kind h.Options) *street {
	t.Parallel()
	c := h.Need(h.StartCluster([]h.Options{kind}, "--bcrypt-cost=4"))(t)
	t.Cleanup(c.Close)
	h.Check(t, c.Members[0].AwaitClusterVersion())
	return &street{t, c, c.Members[0]}
}

// try makes a call; call ends the test if it fails.
func try[Q, R any](s *street, method func(context.Context, *Q, ...grpc.CallOption) (R, error), request *Q) (R, error) {
	ctx, cancel := context.WithTimeout(s.Context(), h.Patience)
	defer cancel()
	return method(ctx, request, grpc.WaitForReady(true))
}

func call[Q, R any](s *street, method func(context.Context, *Q, ...grpc.CallOption) (R, error), request *Q) R {
	s.Helper()
	return h.Need(try(s, method, request))(s)
}

func (s *street) put(key, value string) {
	s.Helper()
	call(s, pb.NewKVClient(s.leader.Conn).Put, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
}

func (s *street) addLearner(url string) uint64 {
	s.Helper()
	request := &pb.MemberAddRequest{PeerURLs: []string{url}, IsLearner: true}
	return call(s, pb.NewClusterClient(s.leader.Conn).MemberAdd, request).Member.ID
}

// launch adds a learner and starts it, whatever comes of that.
func (s *street) launch(kind h.Options) *h.Member {
	s.Helper()
	m := h.Need(s.Reserve(kind))(s)
	m.ID = s.addLearner(m.PeerURL)
	h.Check(s, s.Launch(m, s.leader))
	return m
}

func (s *street) join(kind h.Options) *h.Member {
	s.Helper()
	m := h.Need(s.Reserve(kind))(s)
	h.Check(s, s.AddLearner(m, s.leader))
	return m
}

func (s *street) mustSay(text string, parts ...string) {
	s.Helper()
	if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) }) {
		s.Fatalf("not all of %q in:\n%s", parts, text)
	}
}

// ends waits until a member has ended by itself, for a reason that it names.
func (s *street) ends(m *h.Member, reason ...string) {
	s.Helper()
	_, err := m.AwaitEnd(h.Patience)
	s.mustSay(m.LogTail(200), reason...)
	h.Check(s, err)
}

func (s *street) logs(m *h.Member, text string) {
	s.Helper()
	h.Check(s, h.Until(h.Patience, func() error {
		if !strings.Contains(m.LogTail(10_000), text) {
			return fmt.Errorf("%s has not logged %q:\n%s", m.Name, text, m.LogTail(20))
		}
		return nil
	}))
}

// ask returns the status and the body of the answer as one text.
func ask(request *http.Request) string {
	request.Close = true
	response, err := (&http.Client{Timeout: h.Patience}).Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprintf("%s\n%s", response.Status, body)
}

// agreement is what a rusd says of itself and etcd, as soon as it can tell.
func (s *street) agreement(m *h.Member) (said string) {
	s.Helper()
	h.Check(s, h.Until(h.Patience, func() error {
		said = ask(h.Need(http.NewRequest("GET", m.PeerURL+"/rusd/agreement", nil))(s))
		if strings.Contains(said, "not known") || strings.HasPrefix(said, "503") {
			return fmt.Errorf("%s cannot tell: %s", m.Name, said)
		}
		return nil
	}))
	return said
}

func (s *street) agrees(m *h.Member) {
	s.Helper()
	s.mustSay(s.agreement(m), "200 OK", "keys: same")
}

// enableAuth is the last call that needs no token.
func (s *street) enableAuth() {
	auth := pb.NewAuthClient(s.leader.Conn)
	call(s, auth.UserAdd, &pb.AuthUserAddRequest{Name: "root", Password: "secret"})
	call(s, auth.UserGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	call(s, auth.AuthEnable, &pb.AuthEnableRequest{})
}

var asRoot = []string{"--compare-user=root", "--compare-password=secret"}
