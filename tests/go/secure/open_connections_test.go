package secure

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	h "rusd/tests/harness"
)

const closedLine = "closed the connections of a certificate that is no longer trusted"

// openConnection never reconnects. use fails if it is closed, and awaitEnd waits for that without sending.
type openConnection struct{ use, awaitEnd func() error }

func openHTTP(t *testing.T, url string, config *tls.Config) openConnection {
	addr, path, _ := strings.Cut(strings.TrimPrefix(url, "https://"), "/")
	conn := h.Need(tls.Dial("tcp", addr, config))(t)
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(h.Patience))
	reader := bufio.NewReader(conn)
	use := func() error {
		io.WriteString(conn, "GET /"+path+" HTTP/1.1\r\nHost: "+addr+"\r\n\r\n")
		response, err := http.ReadResponse(reader, nil)
		if err == nil {
			_, err = io.ReadAll(response.Body)
		}
		return err
	}
	return openConnection{use, func() error {
		if _, err := io.Copy(io.Discard, reader); errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		return nil
	}}
}

func openWatch(t *testing.T, addr string, config *tls.Config) openConnection {
	conn := h.Need(h.DialTLS(addr, config))(t)
	t.Cleanup(func() { conn.Close() })
	time.AfterFunc(h.Patience, func() { conn.Close() })
	stream := h.Need(pb.NewWatchClient(conn).Watch(t.Context()))(t)
	use := func() error {
		create := &pb.WatchCreateRequest{Key: []byte("k")}
		stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		_, err := stream.Recv()
		return err
	}
	return openConnection{use, func() error {
		if _, err := stream.Recv(); status.Code(err) != codes.Unavailable {
			return errors.Join(errors.New("the stream did not end with Unavailable"), err)
		}
		return nil
	}}
}

func openWebSocket(t *testing.T, addr string, config *tls.Config) openConnection {
	socket, _, err := (&websocket.Dialer{TLSClientConfig: config}).Dial("wss://"+addr+"/v3/watch", nil)
	h.Check(t, err)
	t.Cleanup(func() { socket.Close() })
	socket.SetReadDeadline(time.Now().Add(h.Patience))
	use := func() error {
		socket.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"aw=="}}`))
		_, _, err := socket.ReadMessage()
		return err
	}
	return openConnection{use, func() error {
		if _, _, err := socket.ReadMessage(); err == nil || os.IsTimeout(err) {
			return errors.Join(errors.New("the WebSocket is open"), err)
		}
		return nil
	}}
}

func TestOpenConnectionsEndWithTheirCertificate_T01_T03(t *testing.T) {
	bin := rusd(t)
	for _, cause := range []string{"revoked", "revoked issuer", "removed CA"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			ca, other := h.NewAuthority(t, "ca"), h.NewAuthority(t, "other")
			issuer := other.Issue(t, "issuer", h.AsAuthority)
			own, victim := ca.Issue(t, ""), issuer.Issue(t, "victim")
			bundle, list := h.File(t, h.PEM("CERTIFICATE", ca.Raw, other.Raw)), h.File(t, ca.Revoke())
			rules := []string{"--trusted-ca-file=" + bundle, "--client-crl-file=" + list}
			s := start(t, bin, own, append(rules, "--peer-trusted-ca-file="+bundle, "--peer-crl-file="+list)...)
			proxy := h.Need(h.StartProxy(bin, "grpc-proxy", append(rules, "--endpoints="+s.Addr,
				"--cert="+own.CertFile, "--key="+own.KeyFile, "--cacert="+ca.CertFile,
				"--cert-file="+own.CertFile, "--key-file="+own.KeyFile)...))(t)
			defer proxy.Close()
			open := func(c *h.Certificate) map[string]openConnection {
				all := map[string]openConnection{
					"HTTP": openHTTP(t, s.ClientURL+"/version", showing(c)), "peer": openHTTP(t, s.PeerURL+"/version", showing(c)),
					"gRPC": openWatch(t, s.Addr, showing(c)), "WebSocket": openWebSocket(t, s.Addr, showing(c)),
					"proxy": openWatch(t, proxy.Addr, showing(c)),
				}
				for _, connection := range all {
					h.Check(t, connection.use())
				}
				return all
			}
			// The bystander's connections are older, so an idle timeout would close them first.
			bystanders, victims := open(own), open(victim)
			switch cause {
			case "revoked":
				h.Check(t, os.WriteFile(list, issuer.Revoke(victim), 0o600))
			case "revoked issuer":
				h.Check(t, os.WriteFile(list, other.Revoke(issuer), 0o600))
			default:
				h.Check(t, os.WriteFile(bundle, h.PEM("CERTIFICATE", ca.Raw), 0o600))
			}
			for name, connection := range victims {
				if err := connection.awaitEnd(); err != nil {
					t.Errorf("%s stays open: %v", name, err)
				}
			}
			for name, connection := range bystanders {
				if err := connection.use(); err != nil {
					t.Errorf("%s of another certificate: %v", name, err)
				}
			}
			logged(t, s, closedLine)
		})
	}
}

// Only the certificate that the second member serves with is revoked, so only dialed connections can close.
func TestAMemberHangsUpOnARevokedServer_T03_T08(t *testing.T) {
	bin, ca := rusd(t), h.NewAuthority(t, "ca")
	own, served, list := ca.Issue(t, "own"), ca.Issue(t, "served"), h.File(t, ca.Revoke())
	c := h.Need(h.StartCluster([]h.Options{
		{Bin: bin, TLS: own, Flags: []string{"--peer-crl-file=" + list}},
		{Bin: bin, TLS: served, Flags: []string{"--peer-client-cert-file=" + own.CertFile, "--peer-client-key-file=" + own.KeyFile}},
	}))(t)
	defer c.Close()
	dialer := c.Members[0].Server
	h.Check(t, os.WriteFile(list, ca.Revoke(served), 0o600))
	logged(t, dialer, `"remote-addr":"`+c.Members[1].PeerURL+`"`)
	logged(t, dialer, closedLine)
	logged(t, dialer, "lost TCP streaming connection")
	logged(t, dialer, "tls: failed to verify certificate: the certificate or one of its issuers is revoked")
}
