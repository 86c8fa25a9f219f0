package membership

import (
	"errors"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func TestAReplacementCompressesItsLogIfTheOthersDo(t *testing.T) {
	for setting, wanted := range map[string]string{"auto": "rusd data format 3\n", "none": "rusd data format 2\n"} {
		t.Run(setting, func(t *testing.T) {
			w, m := newWorld(t, 3)
			for _, member := range m {
				w.startWith(member, "--raft-log-compression="+setting)
			}
			w.settle(m...)
			w.wipe(m[0])
			w.start(m[0])
			w.replaced(m[0], m...)
			for _, member := range m {
				if found := h.Need(os.ReadFile(member.DataDir() + "/member/FORMAT"))(t); string(found) != wanted {
					t.Errorf("%s has %q", member.Name, found)
				}
			}
		})
	}
}

// 1.0.0 refuses the log, and later releases serve it. A release that took it for damaged would set the data aside.
func TestACompressedLogIsKeptBesideTheLastRelease(t *testing.T) {
	release := os.Getenv("RUSD_TEST_LAST_RELEASE")
	if release == "" {
		t.Skip("RUSD_TEST_LAST_RELEASE is not set")
	}
	w, m := newWorld(t, 3)
	w.start(m...)
	w.settle(m...)
	w.await(func() error {
		_, err := pb.NewKVClient(m[0].Conn).DeleteRange(w.within(patience), &pb.DeleteRangeRequest{Key: make([]byte, 20_000)})
		return err
	})
	w.stop(m[0])
	w.startProgram(m[0], release, "--auto-membership", "--auto-membership-timeout="+silence.String())
	if version := h.Need(w.command(release, "--version").Output())(t); strings.Contains(string(version), "rusd Version: 1.0.") {
		w.await(func() error {
			if output := m[0].LogTail(5); m[0].Alive() || !strings.Contains(output, "use the version that wrote it") {
				return errors.New("the release has not refused the format:\n" + output)
			}
			return nil
		})
	} else {
		w.unchanged(m...)
		w.stop(m[0])
	}
	w.start(m[0])
	w.unchanged(m...)
}
