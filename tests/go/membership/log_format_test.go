package membership

import (
	"os"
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

// A release that took the log for damaged would set the data aside.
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
	w.unchanged(m...)
	w.stop(m[0])
	w.start(m[0])
	w.unchanged(m...)
}
