package namespace

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
)

// Ext4 is a file system with a journal, on an image.
type Ext4 struct {
	t          *testing.T
	Dir, image string
}

// MountExt4 puts an empty one at a directory. Without loop devices, the test is skipped.
func MountExt4(t *testing.T, dir string, bytes uint64) *Ext4 {
	t.Helper()
	if err := unix.Access("/dev/loop-control", unix.W_OK); err != nil {
		t.Skip("an ext4 image needs root and /dev/loop-control: ", err)
	}
	v := &Ext4{t: t, Dir: dir, image: filepath.Join(t.TempDir(), "image")}
	h.Check(t, os.MkdirAll(dir, 0o700))
	v.run("mkfs.ext4", "-q", "-m0", "-b4096", "-Elazy_journal_init=1", v.image, fmt.Sprint(bytes>>10, "k"))
	v.mount()
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return v
}

func (v *Ext4) run(program string, args ...string) {
	v.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		v.t.Fatalf("%s %v: %v\n%s", program, args, err, out)
	}
}

func (v *Ext4) mount() { v.run("mount", "-oloop,noinit_itable", v.image, v.Dir) }

// JournalCommits counts them since the mount.
func (v *Ext4) JournalCommits() (count int) {
	var s unix.Stat_t
	h.Check(v.t, unix.Stat(v.Dir, &s))
	device := h.Need(os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(s.Dev), unix.Minor(s.Dev))))(v.t)
	info := h.Need(os.ReadFile("/proc/fs/jbd2/" + filepath.Base(device) + "-8/info"))(v.t)
	h.Need(fmt.Sscan(string(info), &count))(v.t)
	return count
}

// LosePower drops all that is not on the image yet. It then mounts the image again, so no file may be open.
func (v *Ext4) LosePower() {
	const shutdown, withoutFlush = 0x8004587d, 2
	root := h.Need(os.Open(v.Dir))(v.t)
	h.Check(v.t, unix.IoctlSetPointerInt(int(root.Fd()), shutdown, withoutFlush))
	root.Close()
	h.Check(v.t, h.Until(h.Patience, func() error { return syscall.Unmount(v.Dir, 0) }))
	v.mount()
}
