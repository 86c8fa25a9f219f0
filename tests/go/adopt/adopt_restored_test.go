package adopt

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// restore returns the directory of a single member that the etcdutl of this etcd has restored, and its peer URL.
func restore(t *testing.T, etcd, file string, flags ...string) (dir, peer string) {
	t.Helper()
	dir, peer = t.TempDir(), unusedURL(t)
	run(t, h.EtcdutlBin()+strings.TrimPrefix(etcd, h.EtcdBin()), append([]string{"snapshot", "restore", file,
		"--skip-hash-check", "--data-dir", dir + "/data", "--name=m0", "--initial-cluster=m0=" + peer,
		"--initial-advertise-peer-urls=" + peer}, flags...)...)
	return dir, peer
}

func TestOnlyAnUntouchedRestoreIsAdoptedWithoutTheFlag(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		old, _ := stopped(t, etcd)
		restored, _ := restore(t, etcd, old+"/data/member/snap/db", "--bump-revision=1000", "--mark-compacted")
		served := start(t, etcd, clone(t, restored))
		want := served.state(t)
		served.stop(t)
		contains(t, refusal(t, rusd, served.Dir), adopt)

		for name, change := range map[string]string{
			"a killed etcd's spare file": "touch wal/0.tmp",
			"a torn write":               "printf x | dd of=$(echo wal/*.wal) bs=1 seek=9000 conv=notrunc",
			"no snap file":               "rm snap/*.snap",
			"another backend":            "cp " + old + "/data/member/snap/db snap/db",
			"a WAL that etcd has used":   "cp " + served.DataDir() + "/member/wal/*.wal wal/",
		} {
			t.Log(name)
			dir := clone(t, restored)
			run(t, "sh", "-ec", "cd $0/data/member; "+change, dir)
			contains(t, refusal(t, rusd, dir), adopt)
		}

		m := start(t, rusd, restored)
		equal(t, "state", m.state(t), want)
		m.stop(t)
		run(t, h.RusdutlBin(), "revert", "--data-dir", m.DataDir())
		run(t, "sh", "-ec", "cd $0/data/member; rm -r */*.reverted */etcd-kept-* INCARNATION", m.Dir)
		contains(t, refusal(t, rusd, m.Dir), adopt)
	})
}

func TestARestoredMemberIsAdoptedAfterARejectedChange(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		old, _ := stopped(t, etcd)
		dir, peer := restore(t, etcd, old+"/data/member/snap/db")
		m := start(t, etcd, dir)
		if _, err := m.Client.MemberAddAsLearner(m.Ctx, []string{peer}); err == nil {
			t.Fatal("etcd has accepted a second member with the same URL")
		}
		// The write moves the backend past the rejected entry.
		m.Put(t, 1, 1)
		want := m.state(t)
		m.stop(t)
		equal(t, "state", start(t, rusd, clone(t, dir), adopt).state(t), want)

		m = start(t, etcd, dir)
		h.Need(m.Client.MemberAddAsLearner(m.Ctx, []string{unusedURL(t)}))(t)
		want = m.state(t)
		m.stop(t)
		equal(t, "state after an accepted change", start(t, rusd, dir, adopt).state(t), want)
	})
}

func TestTheWALOfAnotherClusterIsNeitherAdoptedNorImported(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		own, other := t.TempDir(), t.TempDir()
		dir, want := stopped(t, etcd, "--wal-dir="+own+"/wal")
		// Its log is longer, and has the same terms.
		m := start(t, etcd, t.TempDir(), "--wal-dir="+other+"/wal")
		m.live(t)
		m.live(t)
		m.stop(t)
		before, target := tree(t, other), t.TempDir()
		const reason = "its backend does not list that member"
		contains(t, refusal(t, rusd, dir, adopt, "--wal-dir="+other+"/wal"), reason)
		contains(t, fails(t, h.RusdutlBin(), "snapshot", "restore", dir+"/data", "--source-wal-dir", other+"/wal", "--data-dir", target), reason)
		equal(t, "files of the refused import", strings.Join(h.Need(fs.Glob(os.DirFS(target), "*/*"))(t), " "), "member/RESTORING")
		equal(t, "the other WAL", tree(t, other), before)
		equal(t, "state", start(t, rusd, dir, adopt, "--wal-dir="+own+"/wal").state(t), want)
	})
}

func TestTheWALOfAnotherMemberIsNeitherAdoptedNorImported(t *testing.T) {
	old, _ := stopped(t, etcds["3.7"])
	urls := map[string]string{"m0": unusedURL(t), "m1": unusedURL(t)}
	dirs := map[string]string{}
	for name, url := range urls {
		dirs[name], _ = restore(t, etcds["3.7"], old+"/data/member/snap/db", "--name="+name,
			"--initial-advertise-peer-urls="+url, "--initial-cluster=m0="+urls["m0"]+",m1="+urls["m1"])
	}
	own, other := dirs["m0"]+"/data", dirs["m1"]+"/data/member/wal"
	contains(t, fails(t, h.RusdutlBin(), "hashkv", own, "--source-wal-dir", other), "has that of member")
	h.Check(t, os.RemoveAll(own+"/member/wal"))
	contains(t, refusal(t, rusd, dirs["m0"], adopt, "--wal-dir="+other), "are those of member")
	as := func(name string) []string {
		return []string{"snapshot", "restore", own, "--source-wal-dir", other, "--data-dir", t.TempDir(), "--name=" + name,
			"--initial-advertise-peer-urls=" + urls[name], "--initial-cluster=" + name + "=" + urls[name]}
	}
	contains(t, fails(t, h.RusdutlBin(), as("m0")...), "are those of member")
	run(t, h.RusdutlBin(), as("m1")...)
}
