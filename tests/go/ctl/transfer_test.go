package ctl

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

const (
	exportHeader = `{"format":"rusd-export-1","prefix":"/a/","revision":3}` + "\n"
	exportEnd    = `{"end":true}` + "\n"
)

func exportLines(count int, value string) (text string) {
	for n := range count {
		text += fmt.Sprintf(`{"key":"/a/%03d","value":"%s"}`+"\n", n, value)
	}
	return text
}

func (c tenants) save(name, content string) {
	h.Check(c.t, os.WriteFile(filepath.Join(c.dir, name), []byte(content), 0o600))
}

func TestAnyKeySurvivesAnExportAndAnImport(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.set("/a/\x00\xff=\xfe", "/a/empty=", "/a/new\nline=\"é\"\r\n\u202e", "/a0=outside")
		c.setLeased("/a/leased")
		same(c.t, "the file", c.background("export /a/").ends(0, "Skipped 1 keys that have a lease"), exportHeader+
			`{"key_base64":"L2EvAP8=","value_base64":"/g=="}
{"key":"/a/empty","value":""}
{"key":"/a/new\nline","value":"\"é\"\r\n\u202e"}
`+exportEnd)
		c.set("/a/large=" + strings.Repeat("\xff\x00", 500_000))
		c.set(numberedKeys(300, "v")...)
		c.run("export /a/ --include-leased -o all", 0, "Exported 305 keys")
		want, revision := c.state(), c.revision()
		c.run("import all --to-prefix=/b/ --dry-run", 0, "create /b/000", "304 to create", "Skipped 1 keys that had a lease")
		c.run("import all --to-prefix=/b", 2, "--allow-no-slash")
		c.run("import all --to-prefix=", 2, "--allow-no-slash")
		c.run("import .", 2, "is a directory")
		c.run("import all", 0, "0 created, 0 overwritten, 304 equal")
		same(c.t, "the revision", fmt.Sprint(c.revision()), fmt.Sprint(revision))
		c.run("import all --to-prefix=/b/ --include-leased", 0, "305 created")
		h.Must(c.Client.Delete(c.Ctx, "/a/", clientv3.WithPrefix()))
		c.run(`import - --to-prefix=/a/ < <("$0" export /b/)`, 0, "305 created")
		h.Must(c.Client.Delete(c.Ctx, "/b/", clientv3.WithPrefix()))
		c.has(want...)
		c.run("export /a/ --rev=2", 0, "Exported 3 keys at revision 2")
	})
}

func TestImportChecksTheWholeFileBeforeItWrites(t *testing.T) {
	c := startTenants(t, ofRusd())
	start := exportHeader + exportLines(2, "v")
	for content, part := range map[string]string{
		"":                                          "line 1: the file is empty",
		"\xff\xfe{\x00":                             "save it as UTF-8",
		exportLines(1, "v") + exportEnd:             "An export starts with",
		`{"format":"rusd-export-2"}`:                "use a newer rusdctl",
		start:                                       "line 4: the end line is missing",
		start + `{"key":"/a/x","val`:                "line 4: EOF while parsing",
		start + exportEnd + exportHeader:            "line 5: it follows the end line",
		start + `{"key":"/a/x"}`:                    `line 4: give exactly one of "value"`,
		start + `{"key":"/a/x","valeu":""}`:         "line 4: unknown field `valeu`",
		start + `{"key":"/a/x","value":1}`:          "line 4: invalid type",
		start + `{"key":"/a/x","value_base64":"?"}`: "line 4: value_base64",
		start + `{"key":"/c/x","value":""}`:         "line 4: the key is outside",
		start + exportLines(1, "w") + exportEnd:     "line 4: an earlier line has the key /b/000",
	} {
		c.save("file", content)
		c.run("import file --to-prefix=/b/", 2, part, "No key was written")
	}
	c.run("import - </dev/zero", 2, "standard input, line 1")
	c.has()
	edited := "\ufeff" + exportHeader + "\n" + ` { "value": "new", "key": "/a/z" }` + "\n" + exportLines(1, "v") + `{"end": true}`
	c.save("file", strings.ReplaceAll(edited, "\n", "\r\n"))
	c.run("import file", 0, "2 created")
	c.has("/a/000=v", "/a/z=new")
}

func TestImportOverwritesOnlyWhenToldAndKeepsToTheMembersLimits(t *testing.T) {
	c := startTenants(t, ofRusd("--max-txn-ops=100", "--max-request-bytes=20000"))
	value := strings.Repeat("v", 300)
	c.save("file", exportHeader+exportLines(200, value)+exportEnd)
	c.set("/a/007=other", "/a/008="+value)
	c.run("import file", 1, "skip, exists /a/007", "198 created, 0 overwritten, 1 equal, 1 skipped", "--overwrite")
	c.run("get /a/007", 0, "other")
	c.run("import file --overwrite -w json", 0, `"created": 0, "overwritten": 1, "equal": 199, "differing": 0`)
	c.has(numberedKeys(200, value)...)
	c.save("file", exportHeader+exportLines(1, strings.Repeat("v", 30000))+`{"key":"/a/z","value":""}`+"\n"+exportEnd)
	c.run("import file --overwrite", 2, "/a/000: raise its --max-request-bytes. 1 keys were written")

	before := c.revision()
	c.save("file", exportHeader+exportLines(5, "")+exportEnd)
	c.run("import file --to-prefix=/registry/", 0)
	same(t, "the revisions of Kubernetes objects", fmt.Sprint(c.revision()-before), "5")
}

// holdAt relays one connection. It stops before the client's bytes that contain the text, until the test lets it go on.
func (c tenants) holdAt(text string) (endpoint string, held chan func(proceeds bool)) {
	listener, held := h.Must(net.Listen("tcp", "127.0.0.1:0")), make(chan func(bool), 1)
	go func() {
		client, member := h.Must(listener.Accept()), h.Must(net.Dial("tcp", c.server.Addr))
		listener.Close()
		defer client.Close()
		defer member.Close()
		go io.Copy(client, member)
		var sent []byte
		for buffer := make([]byte, 1<<16); ; {
			n, err := client.Read(buffer)
			if sent = append(sent, buffer[:n]...); strings.Contains(string(sent), text) {
				decision := make(chan bool)
				held <- func(proceeds bool) { decision <- proceeds }
				if <-decision {
					member.Write(buffer[:n])
					io.Copy(member, client)
				}
				return
			}
			if member.Write(buffer[:n]); err != nil {
				return
			}
		}
	}()
	return " --endpoints=" + listener.Addr().String(), held
}

func TestAnInterruptedImportCanBeRepeated(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.save("file", exportHeader+exportLines(300, "v")+`{"key":"/a/z","value":"marker"}`+"\n"+exportEnd)
	want := append(numberedKeys(300, "v"), "/a/z=marker")
	writing := func() (*job, func(bool)) {
		endpoint, held := c.holdAt("marker")
		return c.background("import file" + endpoint), <-held
	}
	j, proceed := writing()
	h.Check(t, j.cmd.Process.Signal(os.Interrupt))
	j.ends(130, "Repeat the command")
	proceed(false)
	c.run("import file", 0)
	c.has(want...)

	c.set("/a/z", "/a/297", "/a/298", "/a/299")
	j, proceed = writing()
	c.set("/a/298=v", "/a/299=meanwhile")
	proceed(true)
	h.Check(t, lacks(j.ends(1, ""), "skip, changed meanwhile     /a/299\nKeys: 2 created, 0 overwritten, 298 equal, 1 skipped"))
	c.has(slices.Replace(want, 299, 300, "/a/299=meanwhile")...)
}

// loseResponse relays one connection, and closes it once the member has applied the write of /a/z. The client gets
// nothing after it has sent the value "marker".
func (c tenants) loseResponse() (endpoint string) {
	listener := h.Must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		client, member := h.Must(listener.Accept()), h.Must(net.Dial("tcp", c.server.Addr))
		listener.Close()
		defer client.Close()
		defer member.Close()
		var isMuted atomic.Bool
		go func() {
			for buffer := make([]byte, 1<<16); ; {
				n, err := member.Read(buffer)
				if err != nil || isMuted.Load() {
					return
				}
				client.Write(buffer[:n])
			}
		}()
		var sent []byte
		for buffer := make([]byte, 1<<16); !isMuted.Load(); {
			n, err := client.Read(buffer)
			if err != nil {
				return
			}
			sent = append(sent, buffer[:n]...)
			isMuted.Store(strings.Contains(string(sent), "marker"))
			member.Write(buffer[:n])
		}
		go io.Copy(member, client)
		<-c.Client.Watch(c.Ctx, "/a/z", clientv3.WithRev(1))
	}()
	return listener.Addr().String()
}

func TestImportMovesOnAndCountsTheWritesWhoseResponseWasLost(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.save("file", exportHeader+exportLines(3, "v")+`{"key":"/a/z","value":"marker"}`+"\n"+exportEnd)
	c.run("import file --endpoints="+c.loseResponse()+","+c.server.Addr, 0, "Retrying", "4 created, 0 overwritten, 0 equal")
	c.has(append(numberedKeys(3, "v"), "/a/z=marker")...)
	same(t, "the revision", fmt.Sprint(c.revision()), "2")

	c.run("quota set /a/ --max-keys=4", 0)
	if out := c.run("put /a/more 1", 2, "quota exceeded"); strings.Contains(out, "may have been") {
		t.Fatalf("a refused write is in doubt: %s", out)
	}
}

func TestAFailedExportLeavesNothingThatLooksComplete(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.Put(t, 100, 8000)
	c.start(h.RusdctlBin(), `trap '' XFSZ; ulimit -f 1; exec "$0" export /k/ -o file`).ends(2, "cannot write file: File too large")
	c.run("export /k/ >/dev/full", 2, "No space left")
	c.start(h.RusdctlBin(), `"$0" export /k/ | head -c1`).ends(2, "the export is incomplete")
	// The request for the keys after the first page.
	endpoint, held := c.holdAt("/k/00000063")
	j, proceed := c.background("export /k/ -o file"+endpoint), <-held
	h.Check(t, j.cmd.Process.Signal(os.Interrupt))
	j.ends(130, "file was not written")
	proceed(false)
	c.hasFiles()
	j = c.background("export /k/")
	j.until("/k/")
	c.compact()
	c.save("file", j.ends(2, "has been compacted"))
	c.run("import file", 2, "the file is truncated")
}
