package ctl

import (
	"fmt"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

func TestRollbackToAnExportWritesOnlyTheChanges(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.save("file", exportHeader+`{"key":"/a/changed","value":"1"}
{"key":"/a/equal","value":"1"}
{"key":"/a/leased-there","value":"1","lease":"7"}
{"key":"/a/sub/new","value":""}
`+exportEnd)
		c.set("/a/changed=2", "/a/deleted=2", "/a/equal=1", "/a0=2")
		c.setLeased("/a/leased-here")
		before, revision := c.state(), c.revision()
		c.run("rollback /a/ --from-export=file <<<n", 1, "revision (3) is not above the export's (3)", "restart every client",
			"/a/ to the export: 1 to create, 1 to change, 1 to delete, 1 equal, 2 skipped", "Make 3 changes?")
		c.run("rollback /a/ --from-export=file --save=plan <<<y", 0, "/a/ equals the export")
		after := []string{"/a/changed=1", "/a/equal=1", "/a/leased-here=leased", "/a/sub/new=", "/a0=2"}
		c.has(after...)
		c.run("rollback /a/ --from-export=- --yes <file", 0, "revision (6) is above the export's (3)", "already equals the export")
		c.run("rollback /a/ --from-export=file --dry-run -w json", 0, `"revision": 3, "cluster_revision": 6, "watchers_must_restart": false`)
		same(c.t, "the revisions", fmt.Sprint(c.revision()-revision), "3")
		c.run("rollback --undo=plan --yes", 0, "equals its state at revision 3")
		c.has(before...)

		// The export's revision would select an unrelated state of this cluster.
		c.set("/a/changed=3")
		c.run("rollback --finish=plan --yes", 1, "differs /a/changed", "a new rollback with --from-export.")
		c.set("/a/sub/old=2")
		c.run("rollback /a/sub/ --from-export=file --yes", 0, "0 to create, 0 to change, 1 to delete, 1 equal")
		c.run("rollback /b/ --from-export=file --from-prefix=/a/sub/ --yes", 0)
		c.has(append(append([]string{"/a/changed=3"}, after[1:]...), "/b/new=")...)
	})
}

func TestRollbackRefusesAnExportThatDoesNotDescribeThePrefix(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.set("/a/kept=1", "/b/kept=1")
	start := exportHeader + exportLines(2, "v")
	c.save("file", start+exportEnd)
	for line, part := range map[string]string{
		"/b/ --yes --from-export=file":                    "--from-prefix=/a/",
		"/ --yes --from-export=file":                      "not all under /:",
		"/a --yes --from-export=file":                     "--allow-no-slash",
		"/b/ --yes --from-export=file --from-prefix=/a/0": "--allow-no-slash",
		"/a/sub/ --yes --from-export=file":                "the export has no key for the prefix /a/sub/",
		"/a/ --from-export=- <file":                       "give a file, or --yes",
		"/a/ --yes --from-export=absent":                  "cannot read absent",
		"/a/ --yes --from-export=file --to-revision=2":    "cannot be used with",
		"/a/ --yes --from-export=file --from=file:///a":   "cannot be used with",
		"/a/ --yes --to-revision=2 --from-prefix=/b/":     "cannot be used with",
	} {
		c.run("rollback "+line, 2, part)
	}
	for content, part := range map[string]string{
		start:                                   "line 4: the end line is missing",
		start + `{"key":"/c/x","value":""}`:     "line 4: the key is outside",
		start + exportLines(1, "w") + exportEnd: "line 4: an earlier line has the key /a/000",
		exportHeader + exportEnd:                "--allow-empty to delete its 1 keys",
	} {
		c.save("file", content)
		c.run("rollback /a/ --yes --from-export=file", 2, part)
	}
	c.save("file", exportHeader+exportLines(1, "k8s:enc:aesgcm:v1:first:x")+exportEnd)
	c.run("rollback /b/ --yes --from-export=file --from-prefix=/a/", 2, "line 2", "keep the prefix /a/")
	c.run("import file --to-prefix=/b/", 2, "line 2", "keep the prefix /a/")
	c.run("rollback /a/ --dry-run --from-export=file", 0, "1 to create")
	c.hasFiles("file")
	c.has("/a/kept=1", "/b/kept=1")

	edited := "\ufeff" + `{"format":"rusd-export-1","prefix":"/a/"}` + "\n" + `{"key":"/a/z","value":""}` + "\n\n" + exportLines(1, "v") + exportEnd
	c.save("file", strings.ReplaceAll(edited, "\n", "\r\n"))
	c.run("rollback /a/ --yes --from-export=file", 0, "not above the export's (unknown)")
	c.has("/a/000=v", "/a/z=", "/b/kept=1")
}

func TestRollbackToAnExportStopsForARunningApiServer(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.setLeased("/a/masterleases/ip")
	c.save("file", exportHeader+exportLines(1, "v")+exportEnd)
	tap := h.Tap(t, c.server, func(string, int) error {
		c.setLeased("/a/masterleases/ip")
		return nil
	})
	c.run("rollback /a/ --yes --from-export=file --endpoints="+tap, 2, "API server is running")
	c.has("/a/masterleases/ip=leased")
}
