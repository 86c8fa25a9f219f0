package explorer

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// A large plan has the setting index-percent. Its key index takes that share of its budget.
var isLarge = with("index-percent")

// A large plan begins with growing, and ends with each action of atSize that fits.
var (
	growing = action{"grow", 1, "plain leased", isLarge, (*world).grow}
	atSize  = []action{
		{
			"catch-up", 1, "calm kill term leader full slow failing clock two",
			func(c config) bool { return isLarge(c) && c.has("members") && !c.has("etcd") }, (*world).catchUp,
		},
		{"proof", 1, "", func(c config) bool { return isLarge(c) && c.has("backup") }, (*world).awaitProof},
		{"maintain", 1, "", isLarge, (*world).maintain},
	}
)

// Few long keys fill an index, and the model keeps only their digests.
const ballastPrefix = "/ballast/"

// needsVolumes matches the steps that resize or remount a volume.
var needsVolumes = regexp.MustCompile(`(disk|catch-up)/(full|nearly-full|read-only)|archive-full`)

// mount gives a confined run a plain directory, because a cgroup cannot reclaim the pages of a volume.
func (w *world) mount(dir string, size uint64) *namespace.Volume {
	if !w.isConfined {
		return namespace.Mount(w.t, dir, size)
	}
	h.Check(w.t, os.MkdirAll(dir, 0o700))
	return &namespace.Volume{Dir: dir}
}

func (w *world) metric(m *member, series string) (value float64, err error) {
	client := http.Client{Timeout: attempt, Transport: &http.Transport{TLSClientConfig: m.TLS(), DisableKeepAlives: true}}
	response, err := client.Get(m.ClientURL + "/metrics")
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body)
	_, rest, _ := strings.Cut(string(page), "\n"+series+" ")
	_, err = fmt.Sscan(rest, &value)
	return value, err
}

func (w *world) grow(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || !w.isCalm() {
		return
	}
	persist := func(r func() *request) {
		if err := eventually(patience, func() error { return w.send(m, r()) }); err != nil {
			w.abort(5, "keys that fit are refused", "%v; doctor: %s", err, w.doctor().about(concernsWrites))
		}
	}
	// The allocator adds about an eighth, and a lease has its own copy of the key.
	keyBytes, lease := pick(t, 2000, 10_000), int64(0)
	each := keyBytes*9/8 + 100
	if t.variant == "leased" {
		each *= 2
		persist(func() *request {
			lease = w.model.unique()
			return &request{LeaseGrant: &pb.LeaseGrantRequest{ID: lease, TTL: 1 << 30}}
		})
	}
	budget := int(h.Need(w.metric(m, "rusd_memory_index_budget_bytes"))(w.t))
	keys, padding := budget*h.Must(strconv.Atoi(w.config["index-percent"]))/100/each, strings.Repeat("k", keyBytes)
	for first := 0; first < keys; first += 50 {
		persist(func() *request {
			txn := &pb.TxnRequest{}
			for n := first; n < min(first+50, keys); n++ {
				// The index stores a common prefix once.
				put := w.put(fmt.Sprintf("%s%08x%s", ballastPrefix, uint32(n)*2654435761, padding), 0)
				put.Lease = lease
				txn.Success = append(txn.Success, putOp(put))
			}
			return &request{Txn: txn}
		})
	}
	w.logf("with %d keys, %s uses %d MiB", keys, m.Name, h.Anonymous(m.Pid())>>20)
}

// halveIndex deletes half of the keys that grow has written, and compacts.
func (w *world) halveIndex(*member) {
	half := &pb.DeleteRangeRequest{Key: []byte(ballastPrefix), RangeEnd: []byte(ballastPrefix + "8")}
	if m := w.members[0]; w.send(m, &request{DeleteRange: half}) == nil {
		w.compact(turn{m: m})
	}
}

// catchUp makes a member need a snapshot. Its variant is the fault that meets the transfer or the restart after it.
func (w *world) catchUp(t turn) {
	if !w.isCalm() || len(w.serving()) < 3 {
		return
	}
	w.until(func() {})
	sender := w.outrun(t.m)
	if sender == nil {
		return
	}
	w.launch(t.m)
	stage := regexp.MustCompile(pick(t, "receiving a snapshot", "receiving a snapshot", "restarting in place|applied snapshot"))
	if err := h.Until(patience, func() error { return logs(t.m.output(), stage) }); err != nil {
		w.logf("%s: %v", t.m.Name, err)
	}
	time.Sleep(time.Duration(t.IntN(1<<t.IntN(11))) * time.Millisecond)
	faults := []string{t.variant}
	if t.variant == "two" {
		faults = []string{pick(t, "leader", "clock"), pick(t, "kill", "term", "slow", "failing")}
	}
	for _, fault := range faults {
		switch fault {
		case "kill":
			w.restart(t.m)
		case "term":
			t.m.stop()
		case "leader":
			sender.kill()
		case "full", "slow", "failing":
			w.spoilDisk(turn{t.Rand, fault, t.m})
		case "clock":
			w.stepClock(turn{t.Rand, pick(t, "ahead", "behind"), t.m})
		}
	}
	// A fault may rightly prevent this.
	t.m.CatchUpWithin(attempt, w.via(sender).Member)
	w.recover()
	log := t.m.wholeLog()
	w.logf("%s has begun %d snapshots and %d restarts in place", t.m.Name, strings.Count(log, "receiving a snapshot"), strings.Count(log, "restarting in place"))
}

// outrun stops a member, and returns a leader whose log no longer reaches it. A follower keeps no log for others.
func (w *world) outrun(late *member) (sender *member) {
	late.stop()
	var last uint64
	err := eventually(patience, func() error {
		others := w.serving()
		if len(others) < 2 {
			return nil
		}
		sender = others[slices.IndexFunc(others, func(m *member) bool { return m != w.leader() || m == others[1] })]
		for range 20 {
			if err := w.send(sender, &request{Put: w.put(appPrefix+"ahead", 0)}); err != nil {
				return err
			}
		}
		if last == 0 {
			status, _ := sender.Status()
			last = status.GetRaftIndex()
		}
		if first, err := w.metric(sender, "rusd_raft_log_begins_after_index"); last == 0 || uint64(first) <= last {
			return fmt.Errorf("the log of %s begins after entry %v, and not after %d: %v", sender.Name, first, last, err)
		}
		if w.moveLeader(turn{m: sender}); w.leader() != sender {
			return fmt.Errorf("%s does not lead", sender.Name)
		}
		return nil
	})
	if err != nil {
		w.logf("%s needs no snapshot: %v", late.Name, err)
		return nil
	}
	return sender
}

func logs(output string, line *regexp.Regexp) error {
	if !line.MatchString(output) {
		return fmt.Errorf("no line has %q", line)
	}
	return nil
}

var proofEnded = regexp.MustCompile(`proved the backup|verified only the checksums`)

// awaitProof writes until a member has finished a proof.
func (w *world) awaitProof(turn) {
	if !w.isCalm() || !w.hasBackup() || w.archive.isBroken || len(w.archive.spoilt) > 0 {
		return
	}
	read := map[*member]int{}
	for _, m := range w.members {
		read[m] = len(m.wholeLog())
	}
	var output string
	err := eventually(2*patience, func() error {
		if err := w.probe(); err != nil && strings.Contains(err.Error(), "too many requests") {
			w.report(5, "a proof refuses writes", "%v", err)
		}
		output = ""
		for _, m := range w.members {
			output += m.wholeLog()[read[m]:]
		}
		return logs(output, proofEnded)
	})
	if err != nil {
		w.report(6, "no proof ends", "%v; doctor: %s", err, w.doctor().about(concernsBackup))
	}
	w.logf("the proof: %q", proofEnded.FindString(output))
}

// maintain defragments every member, and saves and restores a snapshot.
func (w *world) maintain(t turn) {
	if !w.isCalm() {
		return
	}
	for _, m := range w.serving() {
		if _, err := pb.NewMaintenanceClient(m.Conn).Defragment(w.within(patience), &pb.DefragmentRequest{}); err != nil && !m.mayExit {
			w.report(6, "a large member cannot be defragmented", "%s: %v", m.Name, err)
		}
	}
	w.snapshot(t)
}

func TestFewPlansAreLarge(t *testing.T) {
	var large []uint64
	for seed := range uint64(1000) {
		if isLarge(drawPlan(seed).config) {
			large = append(large, seed)
		}
	}
	if t.Log(large); len(large) < 20 || len(large) > 70 {
		t.Errorf("%d of 1,000 plans are large", len(large))
	}
}
