package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"

	"rusd/tests/harness"
)

// volumeBytes is large enough for log segments of the usual size. Only written blocks take memory.
const volumeBytes = 3 << 30

var volumeOptions = map[string]string{"ext4": "-q -F -N 4096 -E nodiscard,lazy_itable_init=0,lazy_journal_init=1", "xfs": "-q -f -K"}

// volumeFlag declares -volume.
func volumeFlag(fs *flag.FlagSet) *string {
	kind := new(string)
	fs.Func("volume", "ext4 or xfs: each member gets that file system, on a device whose requests take the distance's time of a sync; needs root", func(text string) error {
		if *kind = text; volumeOptions[text] == "" {
			return errors.New("use ext4 or xfs")
		}
		return nil
	})
	return kind
}

// mountVolume puts a file system at dir. Its device is in memory, and has no write cache, like a network volume.
func mountVolume(dir, kind string, latency time.Duration) (unmount func(), err error) {
	image := dir + ".device"
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.MkdirAll(dir, 0o700), serveDevice(image, latency)); err != nil {
		return nil, fmt.Errorf("-volume needs root and /dev/fuse: %w", err)
	}
	// Each layer lasts until the one above has released it.
	defer unix.Unmount(image, unix.MNT_DETACH)
	loop, err := configure("losetup", "--find --show --direct-io=on "+image)
	if err != nil {
		return nil, err
	}
	loop = strings.TrimSpace(loop)
	defer configure("losetup", "--detach "+loop)
	if _, err := configure("mkfs."+kind, volumeOptions[kind]+" "+loop); err != nil {
		return nil, err
	}
	if err := unix.Mount(loop, dir, kind, 0, ""); err != nil {
		return nil, fmt.Errorf("mounting %s at %s: %w", kind, dir, err)
	}
	os.Remove(filepath.Join(dir, "lost+found"))
	return func() { unix.Unmount(dir, unix.MNT_DETACH) }, os.Chmod(dir, 0o700)
}

// The parts of linux/fuse.h that one file needs.
const (
	fuseGetattr, fuseOpen, fuseRead, fuseWrite, fuseInit = 3, 14, 15, 16, 26
	fuseHeaderBytes, fuseWriteBytes, fuseDataBytesMax    = 40, 40, 1 << 20
	// Asynchronous reads and direct I/O, and requests of many pages.
	fuseFeatures = 1<<0 | 1<<5 | 1<<15 | 1<<22
	// deviceQueue is the number of requests that overlap.
	deviceQueue = 16
)

// serveDevice mounts a file in memory over path, until that is unmounted and closed.
func serveDevice(path string, latency time.Duration) error {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	blocks, err := unix.Mmap(-1, 0, volumeBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err == nil {
		err = unix.Mount("device", path, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=100000,user_id=0,group_id=0", fd))
	}
	go func() {
		ended := make(chan struct{})
		for range deviceQueue {
			go func() {
				answerDevice(fd, blocks, latency)
				ended <- struct{}{}
			}()
		}
		for range deviceQueue {
			<-ended
		}
		unix.Munmap(blocks)
		unix.Close(fd)
	}()
	return err
}

func answerDevice(fd int, blocks []byte, latency time.Duration) {
	native, exact := binary.NativeEndian, &delay{isExact: true}
	for request := make([]byte, fuseDataBytesMax+4096); ; {
		if _, err := unix.Read(fd, request); err == unix.EINTR || err == unix.ENOENT {
			continue
		} else if err != nil {
			return
		}
		var answer []byte
		var status int32
		switch operation, body := native.Uint32(request[4:]), request[fuseHeaderBytes:]; operation {
		case fuseInit:
			answer, _ = binary.Append(nil, native, [16]uint32{7, 31, 0, fuseFeatures, 64<<16 | 64, fuseDataBytesMax, 1, fuseDataBytesMax >> 12})
		case fuseGetattr:
			answer, _ = binary.Append(nil, native, [26]uint32{0: 1 << 30, 4: 1, 6: volumeBytes, 19: unix.S_IFREG | 0o600, 20: 1})
		case fuseOpen:
			answer = make([]byte, 16)
		case fuseRead, fuseWrite:
			rest := blocks[min(native.Uint64(body[8:]), volumeBytes):]
			if answer = rest[:min(int(native.Uint32(body[16:])), len(rest))]; operation == fuseWrite {
				answer = native.AppendUint64(nil, uint64(copy(answer, body[fuseWriteBytes:])))
			}
			exact.sleep(latency)
		default:
			// The kernel then sends no further flush.
			status = -int32(unix.ENOSYS)
		}
		header := native.AppendUint32(native.AppendUint32(nil, uint32(16+len(answer))), uint32(status))
		unix.Writev(fd, [][]byte{header, request[8:16], answer})
	}
}

// passFirstSegment writes and compacts 34 MiB, so that the log is like that of a member that has run for a while.
// rusd's first segment is never prewritten, and neither is one that follows a flood.
func passFirstSegment(m *harness.Member) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	kv, put := pb.NewKVClient(m.Conn), &pb.PutRequest{Key: []byte("warm-up"), Value: make([]byte, 64<<10)}
	pace := time.Tick(8 * time.Millisecond)
	for range 34 << 4 {
		<-pace
		rand.Read(put.Value)
		if _, err := kv.Put(ctx, put); err != nil {
			return err
		}
	}
	deleted, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: put.Key})
	if err == nil {
		_, err = kv.Compact(ctx, &pb.CompactionRequest{Revision: deleted.Header.Revision, Physical: true})
	}
	return err
}
