// Package membership runs real members with --auto-membership under load, and checks what their clients saw. It needs
// `scripts/tools.sh etcd` and the program of tests/history.
package membership

import (
	"flag"
	"os"
	"testing"
	"time"
)

const (
	// silence is the members' --auto-membership-timeout.
	silence = 2 * time.Second
	// patience bounds the wait for something that must happen.
	patience = 2 * time.Minute
	// observation is how long a test watches for something that must not happen.
	observation = 2*silence + time.Second
)

// The clusters mostly wait, but a debug member takes about 5 % of a core even then.
func TestMain(m *testing.M) {
	flag.Set("test.parallel", "6")
	os.Exit(m.Run())
}
