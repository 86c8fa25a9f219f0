package memory

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

const longKeyBytes = 10_000

// fillIndex writes keys of so many bytes in all. They differ at their start, because the index stores a common prefix once.
func fillIndex(t *testing.T, m *harness.Member, bytes int) (keys int) {
	for end := strings.Repeat("k", longKeyBytes); keys*longKeyBytes < bytes; keys += 100 {
		txn := &pb.TxnRequest{}
		for i := range 100 {
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: append(fmt.Appendf(nil, "/k/%08x", uint32(keys+i)*2654435761), end...)}))
		}
		harness.Check(t, harness.Until(harness.Patience, func() error { return errorOf(pb.NewKVClient(m.Conn).Txn(t.Context(), txn)) }))
	}
	return keys
}

func logOf(m *harness.Member) string { return string(harness.Must(os.ReadFile(m.LogPath()))) }

func awaitLog(t *testing.T, m *harness.Member, text string) {
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if !strings.Contains(logOf(m), text) {
			return fmt.Errorf("%s has not logged %q\n%s", m.Name, text, m.LogTail(5))
		}
		return nil
	}))
}

// awaitFinding repeats cause and `rusdctl doctor` until the report has all phrases.
func awaitFinding(t *testing.T, m *harness.Member, cause func(), phrases ...string) {
	harness.Check(t, harness.Until(harness.Patience, func() error {
		cause()
		doctor := exec.Command(harness.RusdctlBin(), "--endpoints="+m.ClientURL, "doctor")
		doctor.Env = harness.CleanEnv()
		report, _ := doctor.CombinedOutput()
		for _, phrase := range phrases {
			if !strings.Contains(strings.Join(strings.Fields(string(report)), " "), phrase) {
				return fmt.Errorf("the report lacks %q:\n%s", phrase, report)
			}
		}
		return nil
	}))
}

// Each kind of leader sends another form: its engine's file, records, or etcd's image.
func TestAMemberReceivesAnIndexThatDoesNotFitBesideItsOwn(t *testing.T) {
	leaders := map[string]harness.Options{"store": {Bin: harness.SubjectBin()}}
	if !testing.Short() {
		leaders["redb"] = harness.Options{Bin: harness.SubjectBin(), Flags: []string{"--storage-engine=redb"}}
		leaders["etcd"] = harness.Options{Bin: harness.EtcdBin(), Flags: []string{"--snapshot-count=10"}}
	}
	for name, kind := range leaders {
		t.Run(name, func(t *testing.T) {
			if kind.Flags = append(kind.Flags, "--snapshot-catchup-entries=5"); name != "etcd" {
				kind.Flags = append(kind.Flags, "--engine-persist-interval=100ms")
			}
			c := start(t, kind, kind, limited(t))
			leader, late := c.Members[0], c.Members[2]
			restart := gauge(t, late)
			harness.Check(t, c.Lead(leader))
			// The short form leaves too little spare memory for two indexes. In the long form they exceed the limit.
			keys := fillIndex(t, leader, harness.Size(limitBytes/4, limitBytes*7/16))
			harness.Check(t, late.CatchUp(leader))
			harness.Check(t, late.Terminate(harness.Patience))
			// A leader keeps its log for a member that is behind. A follower does not.
			last := harness.Need(leader.Status())(t).RaftIndex
			harness.Check(t, harness.Until(harness.Patience, func() error {
				for range 20 {
					if err := fill(t.Context(), leader.Conn, "/d/", 0, 1, 1); err != nil {
						return err
					}
				}
				if name == "etcd" {
					return nil
				}
				first, err := harness.ScrapeSeries(c.Members[1].ClientURL+"/metrics", "rusd_raft_log_begins_after_index")
				if err == nil && uint64(first) <= last {
					err = fmt.Errorf("the follower's log begins after entry %v, and not after %d", first, last)
				}
				return err
			}))
			harness.Check(t, c.Lead(c.Members[1]))
			restart()
			awaitLog(t, late, "receiving a snapshot")
			awaitLog(t, late, "restarting in place, to load the snapshot's key index")
			harness.Check(t, late.CatchUp(leader))

			count := &pb.RangeRequest{Key: []byte("/"), RangeEnd: endOf("/"), CountOnly: true}
			got := harness.Need(pb.NewKVClient(late.Conn).Range(t.Context(), count))(t)
			if got.Count != int64(keys+1) {
				t.Errorf("the member has %d keys, not %d", got.Count, keys+1)
			}
			hash := func(m *harness.Member) uint32 {
				return harness.Need(pb.NewMaintenanceClient(m.Conn).HashKV(t.Context(), &pb.HashKVRequest{Revision: got.Header.Revision}))(t).Hash
			}
			if own, other := hash(late), hash(leader); own != other {
				t.Errorf("the member's hash is %d, and the leader's %d", own, other)
			}
			harness.Need(pb.NewMaintenanceClient(late.Conn).Defragment(t.Context(), &pb.DefragmentRequest{}))(t)
		})
	}
}

func TestAFullIndexIsReportedAndLeavesNoRoomForAProof(t *testing.T) {
	kind := limited(t)
	kind.Flags = append(kind.Flags, "--backup-url=file://"+t.TempDir(), "--backup-interval=100ms", "--backup-verify-interval=1s")
	m := start(t, kind).Members[0]
	gauge(t, m)
	fillIndex(t, m, limitBytes/4)
	awaitFinding(t, m, func() {}, "The key index of "+m.Name, "more keys")
	awaitLog(t, m, "the key index is outgrowing the memory limit")
	awaitLog(t, m, "a replay does not fit in memory: it needs about")
}

func TestDoctorNamesTheReasonAndTheClientOfARefusal(t *testing.T) {
	m, txn := one(t), &pb.TxnRequest{}
	harness.Check(t, fill(t.Context(), m.Conn, large, 0, 3, valueMax))
	for n := range 3 {
		txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: keyOf(large, n), IgnoreValue: true}))
	}
	refusals := 0.0
	awaitFinding(t, m, func() {
		if _, err := pb.NewKVClient(m.Conn).Txn(t.Context(), txn); !isRefusal(err) {
			t.Fatalf("the transaction ended with %v", err)
		}
		refusals++
	}, "(response_size)", `address "127.0.0.1"`, "--memory-limit")
	if counted := harness.Need(harness.ScrapeSeries(m.ClientURL+"/metrics", `rusd_refusals_total{reason="response_size"}`))(t); counted != refusals {
		t.Errorf("%v of %v refusals are counted", counted, refusals)
	}
}

// idleWatcher opens a connection with a watch of the key "k", and reads the head of its response.
func idleWatcher(t *testing.T, m *harness.Member) {
	const body = `{"create_request": {"key": "aw=="}}`
	conn := harness.Need(net.Dial("tcp", m.Addr))(t)
	t.Cleanup(func() { conn.Close() })
	harness.Check(t, conn.SetDeadline(time.Now().Add(harness.Patience)))
	fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	harness.Need(bufio.NewReader(conn).ReadString('}'))(t)
}

// unsentBytes is what the kernel holds for the connections that a member has accepted.
func unsentBytes(m *harness.Member) (sum int) {
	port := harness.Must(net.ResolveTCPAddr("tcp", m.Addr)).Port
	for line := range strings.Lines(string(harness.Must(os.ReadFile("/proc/net/tcp")))) {
		if fields, queued := strings.Fields(line), 0; strings.HasSuffix(fields[1], fmt.Sprintf(":%04X", port)) {
			harness.Must(fmt.Sscanf(fields[4], "%x:", &queued))
			sum += queued
		}
	}
	return sum
}

func TestAWatcherThatDoesNotReadHoldsLittleInTheKernel(t *testing.T) {
	const watchers = 4
	m := one(t)
	for range watchers {
		idleWatcher(t, m)
	}
	for n := range 100 {
		harness.Need(pb.NewKVClient(m.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: valueOf(n, 20_000)}))(t)
	}
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if unsentBytes(m) == 0 {
			return fmt.Errorf("no socket is full")
		}
		return nil
	}))
	if each := unsentBytes(m) / watchers; each > 256<<10 {
		t.Errorf("each socket holds %d KiB", each>>10)
	}
}

func TestIdleConnectionsAreAcceptedWhileMemoryIsAmple(t *testing.T) {
	m := start(t, harness.Options{Bin: harness.SubjectBin(), Flags: []string{"--memory-limit=256MiB"}}).Members[0]
	for range 2100 {
		idleWatcher(t, m)
	}
	if open := harness.Need(harness.ScrapeSeries(m.ClientURL+"/metrics", "rusd_client_connections"))(t); open < 2100 {
		t.Errorf("%v connections are open", open)
	}
}

func TestSmallPutsPassWhileLargeRequestsCauseThePressure(t *testing.T) {
	if testing.Short() {
		t.Skip("the pressure depends on the speed of the flood")
	}
	m := one(t)
	fillIndex(t, m, limitBytes/4)
	harness.Check(t, fill(t.Context(), m.Conn, large, 0, largeKeys(), valueMax))
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	for n := range 48 {
		conn := harness.Need(direct(m))(t)
		callers.Go(func() {
			defer conn.Close()
			for call := []func(context.Context, *grpc.ClientConn) error{putLarge, list, rewrite}[n%3]; ctx.Err() == nil; {
				if call(ctx, conn) != nil {
					pause(ctx, 50*time.Millisecond)
				}
			}
		})
	}
	var sent, refused [5]int
	// The pause keeps the revisions of these puts from filling the index.
	for ; ctx.Err() == nil; pause(ctx, 50*time.Millisecond) {
		// The metrics must answer too.
		used := int(harness.Need(harness.ScrapeSeries(m.ClientURL+"/metrics", "rusd_memory_used_bytes"))(t))
		// The steps begin at 78 MiB, and are 10 MiB apart.
		level := min(max(used>>20-68, 0)/10, 4)
		// These are more than the ration of a connection.
		results := make(chan error, 20)
		for n := range cap(results) {
			go func() {
				results <- errorOf(pb.NewKVClient(m.Conn).Put(t.Context(), &pb.PutRequest{Key: keyOf("/small/", n), Value: noise[:1000]}))
			}()
		}
		for range cap(results) {
			sent[level]++
			if err := <-results; isRefusal(err) {
				refused[level]++
			} else {
				harness.Check(t, err)
			}
		}
	}
	t.Logf("small puts by the step of pressure: %v sent, %v refused", sent, refused)
	for line := range strings.Lines(m.Metrics()) {
		if (strings.HasPrefix(line, "rusd_memory_index") || strings.HasPrefix(line, "rusd_refusals")) && !strings.HasSuffix(line, " 0\n") {
			t.Log(strings.TrimSpace(line))
		}
	}
	// The last step refuses them, and may begin between the scrape and the put.
	if 100*(refused[0]+refused[1]+refused[2]+refused[3]) > sent[0]+sent[1]+sent[2]+sent[3] {
		t.Error("more than 1% were refused before the last step")
	}
}

func TestAnAdoptionKeepsWithinTheLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("it converts more data than the limit")
	}
	for _, engine := range []string{"store", "redb"} {
		t.Run(engine, func(t *testing.T) {
			kind := limited(t)
			kind.Flags = append(kind.Flags, "--adopt-etcd-data", "--storage-engine="+engine)
			m := harness.Need(harness.Start(harness.Options{Bin: harness.EtcdBin()}))(t)
			t.Cleanup(m.Close)
			member := &harness.Member{Server: m, Conn: harness.Need(harness.DialTLS(m.Addr, nil))(t)}
			defer member.Conn.Close()
			fillIndex(t, member, limitBytes*3/8)
			harness.Check(t, fill(t.Context(), member.Conn, large, 0, largeKeys(), valueMax))
			harness.Check(t, m.Terminate(harness.Patience))
			m.Configure(kind)
			gauge(t, member)()
			harness.Check(t, m.WaitReady(harness.Patience))
		})
	}
}
