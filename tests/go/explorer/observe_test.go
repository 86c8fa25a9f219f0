package explorer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	h "rusd/tests/harness"
)

// follow brings the model up to the present revision, if the cluster serves.
func (w *world) follow() error {
	if !w.hasQuorum() {
		return errors.New("there is no quorum")
	}
	var err error
	for _, m := range w.serving() {
		if err = w.followAt(m); err == nil {
			w.model.mostRetained = max(w.model.mostRetained, w.model.retained())
			break
		}
	}
	return err
}

func (w *world) followAt(m *member) error {
	known := max(w.model.acknowledged(time.Now()), w.model.reached)
	now, err := revisionAt(w.within(attempt/3), m.Conn)
	if err != nil {
		return err
	}
	if now < known && !w.mayLose.Load() {
		w.abort(1, "acknowledged writes are lost", "%s is at revision %d after revision %d was acknowledged", m.Name, now, known)
	} else if now < known {
		if err := w.matches(m.Conn, now); errors.As(err, new(mismatch)) {
			w.abort(1, "a member serves wrong data", "%s: %v", m.Name, err)
		}
		w.conclude("the only log was damaged, and has lost its end")
	}
	w.mayLose.Store(false)
	ctx, cancel := context.WithTimeout(w.t.Context(), notice)
	defer cancel()
	stream, err := pb.NewWatchClient(m.Conn).Watch(ctx)
	if err == nil {
		err = stream.Send(watchRequest(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: w.model.reached + 1}))
	}
	for err == nil && w.model.reached < now {
		var response *pb.WatchResponse
		if response, err = stream.Recv(); response.GetCanceled() {
			return fmt.Errorf("%s cancels a watch from revision %d: %v", m.Name, w.model.reached+1, response)
		}
		for _, event := range response.GetEvents() {
			w.model.events, w.model.reached = append(w.model.events, digest(event)), event.Kv.ModRevision
		}
	}
	return err
}

func watchRequest(create *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// revisionAt makes a linearizable read.
func revisionAt(ctx context.Context, conn *grpc.ClientConn) (int64, error) {
	response, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("none")})
	return response.GetHeader().GetRevision(), err
}

// mismatch is a difference from the model, as opposed to a failure to look.
type mismatch struct{ error }

// agrees compares the keys of a prefix with the model. It accepts a revision that the model cannot learn at present.
func (w *world) agrees(got state, revision int64, prefix string) error {
	if revision > w.model.reached {
		if w.follow() != nil {
			return nil
		}
		if revision > w.model.reached {
			return mismatch{fmt.Errorf("it has revision %d, and the cluster has only reached %d", revision, w.model.reached)}
		}
	}
	if err := got.compare(w.model.at(revision, prefix)); err != nil {
		return mismatch{fmt.Errorf("at revision %d: %w", revision, err)}
	}
	return nil
}

// matches compares all keys of a server at a revision with the model.
func (w *world) matches(conn *grpc.ClientConn, revision int64) error {
	got, err := w.readAll(conn, revision)
	if err != nil {
		return err
	}
	return w.agrees(got, revision, "")
}

// readAll reads in pages of a few MB, so that the check itself takes little of a member's memory.
func (w *world) readAll(conn *grpc.ClientConn, revision int64) (state, error) {
	got, want := state{}, w.model.at(revision, "")
	var ends []string
	for key := range want {
		ends = append(ends, key)
	}
	slices.Sort(ends)
	from, bytes := "\x00", 0
	for _, end := range append(ends, "\x00") {
		if kv := want[end]; kv != nil {
			if bytes += sizeOf(kv); bytes < 1<<20 {
				continue
			}
			end += "\x00"
		}
		page, err := pb.NewKVClient(conn).Range(w.within(notice), &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(end), Revision: revision})
		if err != nil {
			return nil, err
		}
		for _, kv := range page.Kvs {
			got[string(kv.Key)] = digest(kv)
		}
		from, bytes = end, 0
	}
	return got, nil
}

// inspect serves the directory "data" in dir with a server of its own, and compares it with the model.
func (w *world) inspect(dir string) (revision int64, err error) {
	server, err := h.Start(h.Options{Bin: h.SubjectBin(), Dir: dir, TLS: w.tls(), Flags: []string{"--data-dir=" + filepath.Join(dir, "data")}})
	if err != nil {
		return 0, err
	}
	defer server.Close()
	conn := h.Must(h.DialTLS(server.Addr, server.TLS()))
	defer conn.Close()
	if revision, err = revisionAt(w.within(patience), conn); err != nil {
		return 0, err
	}
	return revision, w.matches(conn, revision)
}

// markMoment notes a time that a restore can ask for later.
func (w *world) markMoment() {
	if w.skewed == 0 {
		w.model.moments = append(w.model.moments, time.Now())
	}
}

// diagnosis is what `rusdctl doctor` prints.
type diagnosis struct {
	Blocked   bool
	BackupAge *float64 `json:"backup_age_seconds"`
	Findings  []finding
	asked     time.Time
}

type finding struct{ Level, Check, Message, Remedy string }

func (w *world) doctor() (d diagnosis) {
	timeout := attempt.String()
	if len(w.serving()) < len(w.members) {
		timeout = "500ms"
	}
	d.asked = time.Now()
	p := w.rusdctl("doctor", "-w", "json", "--command-timeout="+timeout, "--dial-timeout="+timeout)
	// Hashing is slow.
	if w.doing != "heal" {
		p.argv = append(p.argv, "--skip-hash")
	}
	r := w.run(p)
	if err := json.Unmarshal([]byte(r.stdout), &d); err != nil {
		w.abort(3, "doctor gives no diagnosis", "%v: %s", err, r)
	}
	return d
}

// about lists the warnings and blockers for which a function is true.
func (d diagnosis) about(concerns func(finding) bool) string {
	var lines []string
	for _, f := range d.Findings {
		if (f.Level == "warning" || f.Level == "blocker") && concerns(f) {
			lines = append(lines, fmt.Sprintf("%s %s: %s %s", f.Level, f.Check, f.Message, f.Remedy))
		}
	}
	return strings.Join(lines, " | ")
}

func isBlocker(f finding) bool { return f.Level == "blocker" }

func concernsBackup(f finding) bool { return strings.HasPrefix(f.Check, "backup") }

// concernsWrites is true for unknown checks, so a new one needs no entry here.
func concernsWrites(f finding) bool {
	others := []string{"quorum", "versions", "patches", "settings", "etcd-quota", "exposure", "certificates"}
	return isBlocker(f) || !concernsBackup(f) && !slices.Contains(others, f.Check)
}
