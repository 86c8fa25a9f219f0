package differential

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"rusd/tests/harness"
)

func TestWhoCallsThroughTheGateway_A06_P08_P09(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t, "authority")
	nameless, root := authority.Issue(t, ""), authority.Issue(t, "root")
	for _, side := range authPair(t, nameless).Sides() {
		get := func(as *harness.Certificate, headers ...string) string {
			client := &http.Client{Transport: &http.Transport{TLSClientConfig: as.Client()}}
			b := browser{ctx: t.Context(), url: side.Server.ClientURL, client: client}
			// Only by this header does etcd tell the gateway from a client with its certificate.
			head, body := b.answer(`POST /v3/kv/range {"key":"YQ=="}`, append(headers, "Accept: */*")...)
			return head + body
		}
		watch := func(header http.Header) string {
			return over(t, side.Server, "/v3/watch", `{"create_request":{"key":"YQ=="}}`, header)
		}
		const read, watching = `"revision":"1"`, `{"result":{"created":true`
		origins := "[*]"
		if side.Label == "rusd" && !harness.SelfCheck() {
			origins = "[]"
		}
		withoutAuth := get(root)
		nobody := user{T: t, side: side}
		nobody.enableAuth(exact)
		token := nobody.logIn("ann").token
		for i, c := range []struct{ got, want string }{
			{withoutAuth, read},
			{get(root), "CommonName of client"},
			{get(root, "Authorization: "+token), "400 [text/plain"},
			{get(nameless), "user name is empty"},
			{get(nameless, "Cookie: token="+token), "user name is empty"},
			{get(nameless, "Authorization: x"+token), "401 [application/json] " + origins + " [etcdserver: invalid auth token]"},
			{get(nameless, "Authorization: Bearer "+token), read},
			{get(nameless, "Grpc-Metadata-Token: "+token), read},
			{watch(nil), `"canceled":true`},
			{watch(http.Header{"Cookie": {"other=1; token=" + token}}), watching},
			{watch(http.Header{"Sec-WebSocket-Protocol": {"Bearer, " + token}}), watching},
		} {
			if !strings.Contains(c.got, c.want) {
				t.Errorf("%s, row %d: got %s, want %s", side.Label, i, c.got, c.want)
			}
		}
	}
}

func TestTheAuditLogNamesTheCertificateOfAGatewayCall(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd has no audit log")
	}
	t.Parallel()
	authority, path := harness.NewAuthority(t, "authority"), filepath.Join(t.TempDir(), "audit.log")
	flags := []string{"--client-cert-auth", "--audit-log=" + path}
	srv := harness.Must(harness.Start(harness.Options{Bin: harness.SubjectBin(), TLS: authority.Issue(t, ""), Flags: flags}))
	defer srv.Close()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: authority.Issue(t, "ann").Client()}}
	b := browser{ctx: t.Context(), url: srv.ClientURL, client: client}
	b.answer(`POST /v3/kv/put {"key":"YQ=="}`)
	client.CloseIdleConnections()
	harness.Check(t, srv.Terminate(harness.Patience))
	if records := string(harness.Must(os.ReadFile(path))); !strings.Contains(records, `"certificate":"ann"`) {
		t.Fatal(records)
	}
}
