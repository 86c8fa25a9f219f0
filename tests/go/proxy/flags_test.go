package proxy

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	h "rusd/tests/harness"
)

const healthy = `200 {"health":"true","reason":""}`

// get returns the status and the body, or the error.
func get(t *testing.T, config *tls.Config, url string) string {
	web := http.Client{Timeout: h.Patience, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	response, err := web.Get(url)
	if err != nil {
		return "error: " + err.Error()
	}
	defer response.Body.Close()
	return fmt.Sprintf("%d %s", response.StatusCode, h.Need(io.ReadAll(response.Body))(t))
}

func TestEveryFlagOfEtcdIsKnown(t *testing.T) {
	for _, command := range []string{"gateway", "grpc-proxy"} {
		help := func(bin string) string {
			return string(h.Need(exec.Command(bin, command, "start", "--help").CombinedOutput())(t))
		}
		ours, theirs := help(h.SubjectBin()), regexp.MustCompile(`  --[a-z-]+`).FindAllString(help(h.EtcdBin()), -1)
		equal(t, len(theirs) > 5, true)
		for _, flag := range theirs {
			contains(t, ours, flag)
		}
	}
}

func TestBadFlagsAreRefusedByName(t *testing.T) {
	t.Parallel()
	named, addr := h.SelfSigned(t, "root"), freeAddr()
	socket := "unix://" + t.TempDir() + "/s"
	for _, flags := range [][]string{
		{"--experimental-leasing-prefix", "x"}, {"--resolver-prefix", "x"}, {"--resolver-ttl", "5"}, {"--nope"},
		{"--cert", named.CertFile, "--key", named.KeyFile}, {"--cert-file", named.CertFile}, {"--trusted-ca-file", named.CertFile},
		{"--tls-min-version", "1"}, {"--listen-cipher-suites", "x"}, {"--dial-keepalive-time", "x"},
		{"--endpoints", "no-port"}, {"--listen-addr", addr}, {"--metrics-addr", "https://" + addr},
		{"--listen-addr", socket, "--endpoints", socket},
		{"--cacert", "missing"}, {"--cert-file", "missing", "--key-file", "missing"}, {"--data-dir", named.CertFile, "--auto-tls"},
	} {
		contains(t, errorOf(h.StartProxy(h.SubjectBin(), "grpc-proxy", append(flags, "--endpoints="+addr)...)), flags[0])
	}
}

func TestTheCommandLinesOfEtcdAreAccepted(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	port := member.Addr[strings.LastIndex(member.Addr, ":"):]
	for i, line := range []string{
		"grpc-proxy --endpoints=PORT --namespace start start --max-send-bytes=-1 --dial-keepalive-time -1s --debug true",
		"gateway --endpoints http://PORT start",
	} {
		addr := freeAddr()
		cmd := exec.Command(h.SubjectBin(), append(strings.Fields(strings.ReplaceAll(line, "PORT", port)), "--listen-addr", addr)...)
		h.Check(t, cmd.Start())
		t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		conn := h.Need(h.Dial(addr))(t)
		defer conn.Close()
		h.Need(pb.NewKVClient(conn).Put(member.ctx, &pb.PutRequest{Key: []byte("k")}, grpc.WaitForReady(true)))(t)
		stored := &pb.RangeRequest{Key: []byte([]string{"startk", "k"}[i])}
		equal(t, h.Need(member.kv().Range(member.ctx, stored))(t).Count, 1)
	}
}

func TestTheGatewayAvoidsFailedEndpoints_O21(t *testing.T) {
	t.Parallel()
	a, b := startMember(t, h.SubjectBin()), startMember(t, h.SubjectBin())
	gateway := start(t, "gateway", a.ClientURL+","+b.Addr, "--retry-delay=1h")
	puts := func() string {
		return fmt.Sprint(connect(t, gateway.Server).put("k", ""), connect(t, gateway.Server).put("k", ""))
	}
	equal(t, puts(), "2 2")
	a.Kill()
	equal(t, puts(), "3 4")
	h.Check(t, a.Respawn())
	equal(t, puts(), "5 6")
	b.Kill()
	equal(t, puts(), "3 4")
	h.Check(t, gateway.Terminate(h.Patience))
}

func TestTLSAndHTTPRoutes(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		ca, metrics := h.NewAuthority(t, "ca"), "https://"+freeAddr()
		own, user, revoked := ca.Issue(t, ""), ca.Issue(t, "user"), ca.Issue(t, "revoked")
		member := h.Need(h.Start(h.Options{Bin: bin, TLS: own}))(t)
		defer member.Close()
		proxy := start(t, "grpc-proxy", member.Addr, "--cert", own.CertFile, "--key", own.KeyFile, "--cacert", ca.CertFile,
			"--cert-file", own.CertFile, "--key-file", own.KeyFile, "--trusted-ca-file", ca.CertFile,
			"--client-crl-file", h.File(t, ca.Revoke(revoked)), "--metrics-addr", metrics, "--enable-pprof")
		proxy.conn = h.Need(h.DialTLS(proxy.Addr, user.Client()))(t)
		defer proxy.conn.Close()
		proxy.put("k", "")
		for _, url := range []string{"https://" + proxy.Addr, metrics} {
			await(t, healthy, func() any { return get(t, user.Client(), url+"/health") })
			await(t, healthy, func() any { return get(t, user.Client(), url+"/proxy/health") })
			contains(t, get(t, user.Client(), url+"/metrics"), "etcd_server_has_leader 1")
			contains(t, get(t, user.Client(), url+"/proxy/metrics"), `"Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`)
			contains(t, get(t, revoked.Client(), url+"/health"), "error: ")
			contains(t, get(t, &tls.Config{InsecureSkipVerify: true}, url+"/health"), "error: ")
		}
		contains(t, get(t, user.Client(), "https://"+proxy.Addr+"/debug/pprof/"), "200 ")

		automatic := start(t, "grpc-proxy", member.Addr, "--auto-tls", "--tls-min-version=TLS1.3",
			"--cert", own.CertFile, "--key", own.KeyFile, "--insecure-skip-tls-verify")
		url := "https://" + automatic.Addr + "/health"
		await(t, healthy, func() any { return get(t, &tls.Config{InsecureSkipVerify: true}, url) })
		contains(t, get(t, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}, url), "error: ")
	})
}

// A clock that is behind has the same effect.
func TestACertificateFromTheFutureIsReported(t *testing.T) {
	t.Parallel()
	ca := h.NewAuthority(t, "ca")
	early := ca.Issue(t, "", func(c *h.Certificate) { c.NotBefore = time.Now().Add(12 * time.Hour) })
	endpoint := start(t, "grpc-proxy", freeAddr(), "--cert-file", early.CertFile, "--key-file", early.KeyFile)
	proxy := start(t, "grpc-proxy", endpoint.Addr, "--cacert", ca.CertFile)
	await(t, "true", func() any {
		contains(t, get(t, nil, proxy.ClientURL+"/health"), "503 ")
		return strings.Contains(proxy.LogTail(20), "cannot connect to an endpoint")
	})
	// Only the first failure is logged, and on a busy machine that can be the dial's timeout.
	if log := proxy.LogTail(20); !strings.Contains(log, "deadline has elapsed") {
		contains(t, log, "its validity begins in the future")
	}
}

func TestProxiesOfBothKindsListEachOther(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	flags := []string{"--resolver-prefix=proxies", "--resolver-ttl=2", "--namespace=ns/"}
	ours := start(t, "grpc-proxy", member.Addr, flags...)
	process := h.Need(h.StartProxy(h.EtcdBin(), "grpc-proxy", append(flags, "--endpoints="+member.Addr)...))(t)
	defer process.Close()
	theirs := connect(t, process)
	lists := func(c client) func() any {
		return func() any {
			list := h.Need(pb.NewClusterClient(c.conn).MemberList(c.ctx, &pb.MemberListRequest{}))(t).String()
			return fmt.Sprint(strings.Contains(list, ours.Addr), strings.Contains(list, theirs.Addr))
		}
	}
	await(t, "true true", lists(ours))
	await(t, "true true", lists(theirs))
	ours.Kill()
	await(t, "false true", lists(theirs))
}

func TestAutoSyncLimitsAndLogging(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	link := newLink(t, member.Addr)
	proxy := start(t, "grpc-proxy", link.addr, "--endpoints-auto-sync-interval=100ms",
		"--max-send-bytes=2000", "--max-recv-bytes=1000", "--experimental-enable-grpc-logging")
	await(t, "true", func() any { return strings.Contains(proxy.LogTail(20), "synced the endpoints") })
	link.cut("")
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
		put := func(size int) error {
			return errorOf(proxy.kv().Put(proxy.ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}, options...))
		}
		h.Check(t, put(1500))
		contains(t, put(2500), "ResourceExhausted desc = trying to send message larger than max")
	}
	contains(t, errorOf(proxy.kv().Range(proxy.ctx, &pb.RangeRequest{Key: []byte("k")})), "received message larger than max")
	await(t, "true", func() any { return strings.Contains(proxy.LogTail(20), `"method":"Range"`) })
}

func TestOrderedReadsSkipAMemberThatIsBehind(t *testing.T) {
	t.Parallel()
	// A twin stands in for one that lags.
	ahead, behind := startTwin(t, h.SubjectBin()), startTwin(t, h.SubjectBin())
	revision := ahead.put("k", "")
	proxy := start(t, "grpc-proxy", ahead.Addr+","+behind.Addr, "--experimental-serializable-ordering")
	read := func(serializable bool) int64 {
		return h.Need(proxy.kv().Range(proxy.ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: serializable}))(t).Header.Revision
	}
	await(t, "true", func() any { return read(false) != read(false) })
	for range 10 {
		equal(t, read(true), revision)
	}
}

func TestKeepAlivesOfOneLeaseAreCoalesced(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		h.Need(pb.NewLeaseClient(member.conn).LeaseGrant(member.ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))(t)
		proxy := start(t, "grpc-proxy", member.Addr)
		renewals := h.Need(pb.NewLeaseClient(proxy.conn).LeaseKeepAlive(proxy.ctx))(t)
		for i := range int64(1000) {
			h.Check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 2 - i%2}))
		}
		renewals.CloseSend()
		for i := range int64(1000) {
			equal(t, h.Need(renewals.Recv())(t).TTL, 600*(i%2))
		}
		equal(t, errorOf(renewals.Recv()), io.EOF)
		renewed := h.Need(h.ScrapeSeries(member.ClientURL+"/metrics", "etcd_debugging_lease_renewed_total"))(t)
		t.Logf("500 keep-alives took %v renewals", renewed)
		equal(t, renewed < 500, true)
	})
}

func TestASharedKeepAliveGrantsNothing(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		h.Need(pb.NewLeaseClient(member.conn).LeaseGrant(member.ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))(t)
		h.Need(member.kv().Put(member.ctx, &pb.PutRequest{Key: []byte("/k/"), Lease: 1}))(t)
		h.Connect(t, member.Server, "").EnableAuth(t)
		proxy := start(t, "grpc-proxy", member.Addr)
		root, auth := proxy.as("root"), pb.NewAuthClient(proxy.conn)
		open := func(c client) pb.Lease_LeaseKeepAliveClient {
			return h.Need(pb.NewLeaseClient(c.conn).LeaseKeepAlive(c.ctx))(t)
		}
		permitted := open(root)
		besideRoot := func(s pb.Lease_LeaseKeepAliveClient) error {
			for _, sender := range []pb.Lease_LeaseKeepAliveClient{permitted, permitted, s} {
				h.Check(t, sender.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			}
			for range 2 {
				equal(t, h.Need(permitted.Recv())(t).TTL, 600)
			}
			return errorOf(s.Recv())
		}
		contains(t, besideRoot(open(proxy)), "user name is empty")
		h.Need(auth.UserGrantRole(root.ctx, &pb.AuthUserGrantRoleRequest{User: "reader", Role: "root"}))(t)
		revoked := open(proxy.as("reader"))
		h.Check(t, besideRoot(revoked))
		h.Need(auth.UserRevokeRole(root.ctx, &pb.AuthUserRevokeRoleRequest{Name: "reader", Role: "root"}))(t)
		contains(t, besideRoot(revoked), "permission denied")
	})
}

func TestABrowserReadsNoMetricsUnderAForeignName(t *testing.T) {
	t.Parallel()
	const browser = "Mozilla/5.0 (X11) Gecko/20100101 Firefox/140.0"
	proxy := start(t, "grpc-proxy", startMember(t, h.SubjectBin()).Addr, "--advertise-client-url=own.example:1")
	for _, c := range []struct {
		host, agent string
		status      int
	}{{"other.example", browser, 421}, {"own.example", browser, 200}, {proxy.Addr, browser, 200}, {"other.example", "Prometheus/3", 200}} {
		request := h.Need(http.NewRequestWithContext(t.Context(), "GET", "http://"+proxy.Addr+"/proxy/metrics", nil))(t)
		request.Host, request.Header["User-Agent"] = c.host, []string{c.agent}
		response := h.Need(http.DefaultClient.Do(request))(t)
		response.Body.Close()
		if response.StatusCode != c.status {
			t.Errorf("%+v: %s", c, response.Status)
		}
	}
}
