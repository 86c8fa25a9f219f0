package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// TestCorruption_O07 has clusters of both servers find out a member whose keys
// are others, and compares whom they blame.
func TestCorruption_O07(t *testing.T) {
	compactions := []string{"--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"}
	newest := []string{"--corrupt-check-time=1s"}
	for _, c := range []struct {
		title  string
		honest int
		flags  []string
	}{
		{"at a compaction, by a majority", 3, compactions},
		{"at a compaction, without a majority", 1, compactions},
		{"at the newest revision, by a majority", 3, newest},
		{"at the newest revision, without a majority", 1, newest},
	} {
		t.Run(c.title, func(t *testing.T) {
			t.Parallel()
			var blamed [2]string
			for i, bin := range []string{harness.EtcdBin(), harness.SubjectBin()} {
				honest := slices.Repeat([]harness.Options{{Bin: bin}}, c.honest)
				cluster, err := harness.StartCluster(honest, slices.Concat(c.flags, quick)...)
				if err != nil {
					t.Fatal(err)
				}
				blamed[i], err = findOut(cluster)
				cluster.Close()
				if err != nil {
					t.Fatalf("%s: %v", bin, err)
				}
			}
			if blamed[0] != blamed[1] {
				t.Errorf("\netcd: %s\nrusd: %s", blamed[0], blamed[1])
			}
			t.Log(blamed[0])
		})
	}
}

// findOut adds a liar to the cluster, and says whom an alarm is raised for.
func findOut(c *harness.Cluster) (string, error) {
	first := c.Members[0]
	// An alarm would refuse the writes below, so the lies begin after them.
	var isLying atomic.Bool
	liar := httptest.NewServer(lies(first.PeerURL, &isLying))
	defer liar.Close()
	var added *pb.MemberAddResponse
	err := first.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) (err error) {
		request := &pb.MemberAddRequest{PeerURLs: []string{liar.URL}, IsLearner: true}
		added, err = cluster.MemberAdd(ctx, request)
		return err
	})
	if err != nil {
		return "", err
	}
	// What was compacted last is compared by the one kind, what came since by the
	// other.
	kv := pb.NewKVClient(first.Conn)
	ctx, cancel := soon()
	defer cancel()
	for range 2 {
		put, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
		if err == nil && put.Header.Revision == 2 {
			_, err = kv.Compact(ctx, &pb.CompactionRequest{Revision: 2})
		}
		if err != nil {
			return "", err
		}
	}
	isLying.Store(true)
	var raised string
	return raised, harness.Until(harness.Patience, func() error {
		ctx, cancel := soon()
		defer cancel()
		reply, err := pb.NewMaintenanceClient(first.Conn).Alarm(ctx, &pb.AlarmRequest{})
		if err == nil && len(reply.Alarms) == 0 {
			err = errors.New("there is no alarm")
		}
		if err != nil {
			return err
		}
		for _, a := range reply.Alarms {
			raised += fmt.Sprintf("%v of %d ", a.Alarm, a.MemberID)
		}
		raised = strings.ReplaceAll(raised, fmt.Sprint(added.Member.ID), "the liar")
		return nil
	})
}

// lies is a member that has the keys of an honest one, but for their hash.
func lies(honest string, isLying *atomic.Bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/members/hashkv" || !isLying.Load() {
			// As from an etcd that has yet to learn of its peers. rusd then answers unsigned requests for hashes.
			w.Header().Set("X-Etcd-Cluster-ID", r.Header.Get("X-Etcd-Cluster-ID"))
			http.NotFound(w, r)
			return
		}
		question, _ := http.NewRequest(r.Method, honest+r.URL.Path, r.Body)
		answer, err := browser.Do(question)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		var hashed map[string]any
		if json.Unmarshal(body, &hashed) == nil {
			hashed["hash"] = 1
			body, _ = json.Marshal(hashed)
		}
		w.WriteHeader(answer.StatusCode)
		w.Write(body)
	})
}
