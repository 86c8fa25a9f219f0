package sweep

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func (l *lab) archiveDir() string { return filepath.Join(l.subject().Dir, "archive") }
func (l *lab) archiveURL() string { return "file://" + l.archiveDir() }

func (l *lab) startBackup() bool {
	return l.start("--backup-url="+l.archiveURL(), "--backup-interval=50ms")
}

// backsUpNow succeeds when the member says that all writes are restorable.
func backsUpNow(l *lab) bool {
	m := l.subject()
	order := struct {
		Ticket uint64 `json:",string"`
		Done   bool
	}{}
	return l.startBackup() && l.write(m, 1, 0) && l.await(m, func(ctx context.Context) error {
		body := strings.NewReader(fmt.Sprintf(`{"ticket":"%d"}`, order.Ticket))
		response, err := http.DefaultClient.Do(h.Must(http.NewRequestWithContext(ctx, "POST", m.ClientURL+"/v3/rusd/backup/now", body)))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if text, err := io.ReadAll(response.Body); err != nil || json.Unmarshal(text, &order) != nil || !order.Done {
			return fmt.Errorf("the backup is not done: %s", text)
		}
		return nil
	})
}

// uploads succeeds when a timeline has a base snapshot, and an object with the revision of a new write.
func uploads(l *lab) bool {
	m := l.subject()
	return l.startBackup() && l.write(m, 1, 0) && l.await(m, func(ctx context.Context) error {
		found, err := pb.NewKVClient(m.conn).Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true})
		if err != nil {
			return err
		}
		for _, base := range h.Must(filepath.Glob(l.archiveDir() + "/*/base/*.zst")) {
			for _, path := range append(h.Must(filepath.Glob(filepath.Join(base, "../../log/*.seg"))), base) {
				if strings.Split(filepath.Base(path), "-")[1] == fmt.Sprint(found.Header.Revision) {
					return nil
				}
			}
		}
		return fmt.Errorf("the archive lacks revision %d", found.Header.Revision)
	})
}

// backedUp has a base snapshot, and a write that is only in a segment.
func backedUp(l *lab) {
	checkpointed(l)
	for range 2 {
		l.require(uploads(l), "no backup")
		l.stop(l.subject())
	}
}

func onlyBackedUp(l *lab) {
	backedUp(l)
	h.Check(l, os.RemoveAll(l.subject().DataDir()))
}

func restoresBackup(l *lab) bool { return l.restore("backup", l.archiveURL()) }

// restoresItself may exit, but must not serve without the archive's keys.
func restoresItself(l *lab) bool {
	return l.start("--backup-url="+l.archiveURL(), "--restore-if-empty")
}

// An attempt may have claimed a timeline without data. The operator must then choose the previous one.
func restoresAgain(l *lab, _ bool) {
	l.require(restoresItself(l) || l.logged("--timeline"), "the second attempt fails")
}

// The backup must continue without an operator.
func backupContinues(l *lab, succeeded bool) {
	if succeeded {
		l.requireArchived()
	}
	l.require(uploads(l), "the second attempt fails")
	l.subject().Kill()
	l.requireArchived()
}

// requireArchived replays the archive, and requires all acknowledged writes in its newest point.
func (l *lab) requireArchived() {
	l.Helper()
	var output strings.Builder
	l.require(l.rusdutlTo(&output, "backup", "get", l.archiveURL(), "k", "--prefix"), "the archive is unusable")
	for key, value := range l.acknowledged {
		l.require(strings.Contains(output.String(), key+"\n"+value), "the archive lacks %s", key)
	}
}
