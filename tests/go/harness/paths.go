package harness

import (
	"os"
	"path/filepath"
	"runtime"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

var quickConnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 10 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond},
	MinConnectTimeout: 2 * time.Second,
}

// Root is the repository's root directory.
func Root() string { return root }

// A build with -trimpath does not know where its sources are. The search then
// starts at the working directory, which `go test` sets to the package's.
var root = func() string {
	_, start, _, _ := runtime.Caller(0)
	if !filepath.IsAbs(start) {
		start = Must(os.Getwd())
	}
	for dir := start; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "tests", "go", "go.mod")); err == nil {
			return dir
		}
	}
	return start
}()

func target() string {
	if dir := os.Getenv("CARGO_TARGET_DIR"); dir != "" {
		return dir
	}
	return filepath.Join(Root(), "target")
}

func goBin(variable, name string) string {
	if bin := os.Getenv(variable); bin != "" {
		return bin
	}
	return filepath.Join(Root(), "target", "go-bin", name)
}

// EtcdBin is the real etcd: $ETCD_BIN, or what `scripts/tools.sh etcd` built.
func EtcdBin() string { return goBin("ETCD_BIN", "etcd") }

// EtcdctlBin is the real etcdctl: $ETCDCTL_BIN, or what `scripts/tools.sh etcd`
// built.
func EtcdctlBin() string { return goBin("ETCDCTL_BIN", "etcdctl") }

// SubjectBin is the server under test: $RUSD_BIN, or the release build, or the
// debug build.
func SubjectBin() string {
	if bin := os.Getenv("RUSD_BIN"); bin != "" {
		return bin
	}
	release := filepath.Join(target(), "release", "rusd")
	if _, err := os.Stat(release); err == nil {
		return release
	}
	return filepath.Join(target(), "debug", "rusd")
}

// SelfCheck says that the subject is the real etcd itself, which is how the
// suites are tested.
func SelfCheck() bool {
	a, errA := os.Stat(EtcdBin())
	b, errB := os.Stat(SubjectBin())
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// EtcdutlBin is the real etcdutl, which `scripts/tools.sh etcd` built.
func EtcdutlBin() string { return filepath.Join(Root(), "target", "go-bin", "etcdutl") }

// RusdutlBin is the tool that was built with the server under test.
func RusdutlBin() string { return filepath.Join(filepath.Dir(SubjectBin()), "rusdutl") }

// RusdctlBin is the online tool that was built with the server under test.
func RusdctlBin() string { return filepath.Join(filepath.Dir(SubjectBin()), "rusdctl") }

// HistoryBin checks what clients have recorded. `cargo test --workspace` builds
// it, as does `cargo build -p rusd-history`.
func HistoryBin() string { return filepath.Join(target(), "debug", "rusd-history") }
