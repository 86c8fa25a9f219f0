package ctl

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	h "rusd/tests/harness"
)

// logged returns the changes as "REVISION OPERATION KEY", and the revision at which compaction has ended them.
func (c tenants) logged(line string) (changes []string, compacted int64) {
	c.t.Helper()
	var report struct {
		CompactedRevision int64 `json:"compacted_revision"`
		Changes           []struct {
			Revision       int64
			Operation, Key string
		}
	}
	h.Check(c.t, json.Unmarshal([]byte(c.background("log -w json "+line).ends(0, "")), &report))
	for _, change := range report.Changes {
		changes = append(changes, fmt.Sprint(change.Revision, " ", change.Operation, " ", change.Key))
	}
	return changes, report.CompactedRevision
}

func TestLogShowsChangesAndTheirDifferences(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		const header = "REVISION    OPERATION  SIZE       KEY\n"
		const hint = "A continuous backup has the user and the time of each change: rusdutl backup history URL /a/ --prefix\n"
		same(c.t, "an empty store", c.run("log ''", 0), header)
		c.set("/a/text=one\ntwo\n", "/b=outside")
		c.set("/a/text=one\n2\u202e\n", "/a/\xff\n=\x00")
		c.set("/a/text")
		same(c.t, "the patch", c.run("log /a/ --patch", 0), header+`4           delete     -          /a/text
    @@ -1,2 +0,0 @@
    -one
    -2`+"\u202e"+`
3           create     1 B        /a/\xff\u000a
    Binary values differ: 0 bytes before, 1 after.
3           update     9 B        /a/text
    @@ -1,2 +1,2 @@
     one
    -two
    +2`+"\u202e"+`
2           create     8 B        /a/text
    @@ -0,0 +1,2 @@
    +one
    +two
`+hint)
		h.Check(c.t, lacks(c.onTerminal("$P log /a/ -p").ends(0, ""), `+2\u202e`))
		same(c.t, "the deletes", c.run("log /a/ --deleted", 0), header+"4           delete     -          /a/text\n"+hint)
		c.run("log /a/ --limit=2", 0, "the newest 2 changes")
		h.Must(c.Client.Compact(c.Ctx, 4))
		c.run("log /a/ --patch", 0, "4 delete - /a/text The previous value has been compacted. The history before revision 4",
			"rusdutl backup history URL /a/ --prefix")
	})
}

// The first window has 1,024 revisions.
func TestLogListsEachChangeOnceAcrossWindows(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.set("/idle/1=")
		var writers sync.WaitGroup
		const count = 1100
		all := make([]string, count)
		for n := range count {
			writers.Go(func() {
				revision := h.Must(c.Client.Put(c.Ctx, fmt.Sprint("/a/", n), "")).Header.Revision
				all[count+2-revision] = fmt.Sprint(revision, " create /a/", n)
			})
			if n%100 == 99 {
				writers.Wait()
			}
		}
		expect := func(line string, want []string, wantCompacted int64) {
			c.t.Helper()
			if got, compacted := c.logged(line); !slices.Equal(got, want) || compacted != wantCompacted {
				c.t.Errorf("%s: %d changes, compacted at %d: %.300s", line, len(got), compacted, strings.Join(got, ", "))
			}
		}
		expect("/a/", all[:100], 0)
		expect("/a/ --limit=1030", all[:1030], 0)
		expect("/a/ --limit=5000", all, 0)
		expect("/idle/", []string{"2 create /idle/1"}, 0)
		expect("/absent/", nil, 0)
		h.Must(c.Client.Compact(c.Ctx, 50))
		expect("/a/ --limit=5000", all[:count+3-50], 50)
		expect("/a/", all[:100], 0)
		expect("/idle/", nil, 50)
	})
}
