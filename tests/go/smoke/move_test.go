package smoke

import (
	"flag"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

var otherBuild = flag.String("other-processor", "", "a server that was built for another processor")

func TestADataDirectoryMovesBetweenProcessors(t *testing.T) {
	if *otherBuild == "" {
		t.Skip("needs a build for another processor: run scripts/platforms.sh arm64")
	}
	bins := []string{h.SubjectBin(), *otherBuild}
	for _, engine := range []string{"sled", "redb", "store"} {
		t.Run(engine, func(t *testing.T) {
			flags := []string{"--storage-engine=" + engine, "--bcrypt-cost=4"}
			server := h.Need(h.Start(h.Options{Bin: bins[0], Flags: flags}))(t)
			defer server.Close()
			h.Connect(t, server, "root").EnableAuth(t)
			// In both directions, after a stop and after a kill.
			for move, isKilled := range []bool{false, false, true, true} {
				contents := h.Connect(t, server, "root")
				h.Need(contents.Client.Compact(contents.Ctx, contents.WriteHistory(t)))(t)
				before := contents.State(t)
				if isKilled {
					server.Kill()
				} else {
					h.Check(t, server.Terminate(h.Patience))
				}
				server.Configure(h.Options{Bin: bins[(move+1)%2], Flags: flags})
				h.Check(t, server.Respawn())
				if after := h.Connect(t, server, "root").State(t); after != before {
					t.Fatalf("before move %d:\n%s\nafter it:\n%s", move, before, after)
				}
			}
			// A repair would hide a file that the other processor cannot read.
			if log := server.LogTail(10_000); strings.Contains(log, "rebuilding the storage") || strings.Contains(log, "repaired a file") {
				t.Fatal(log)
			}
		})
	}
}
