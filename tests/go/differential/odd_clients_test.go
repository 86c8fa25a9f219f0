package differential

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"rusd/tests/harness"
)

// TestAuthorities_P01 calls under every name that clients give a server.
func TestAuthorities_P01(t *testing.T) {
	t.Parallel()
	onBoth(t, "authorities", func(addr string) string {
		out := ""
		for _, authority := range []string{
			"localhost:2379", "#initially=[http://127.0.0.1:2379]", "http://127.0.0.1:2379", "%2Frun%2Fetcd.sock", "/run/etcd.sock",
			"10.0.0.1:2379,10.0.0.2:2379", "", "a b", "user:secret@host", "[::1", "h\u00e9", strings.Repeat("long", 1000),
		} {
			conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(authority))
			if err != nil {
				return err.Error()
			}
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			// The second call finds the name in the table of the connection.
			for range 2 {
				_, err = pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
				out += fmt.Sprintf("%.20q: %v\n", authority, err)
			}
			cancel()
			conn.Close()
		}
		return out
	})
}

// TestOversizedStreamMessages_G10 sends on streams what is too large.
func TestOversizedStreamMessages_G10(t *testing.T) {
	t.Parallel()
	onBoth(t, "streams", func(addr string) string {
		conn, err := harness.Dial(addr)
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		large := bytes.Repeat([]byte("k"), 3<<20)
		watch, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err.Error()
		}
		watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: large}}})
		_, watched := watch.Recv()
		stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: large})
		if err == nil {
			_, err = stream.Recv()
		}
		return fmt.Sprintf("Watch: %v\nRangeStream: %v", watched, err)
	})
}

// TestListeners_P01 looks which clients reach each kind of address.
func TestListeners_P01(t *testing.T) {
	t.Parallel()
	reached := map[string]string{}
	for label, bin := range programs() {
		ports, err := harness.FreePorts(5)
		if err != nil {
			t.Fatal(err)
		}
		hosts := []string{"0.0.0.0", "[::]", "localhost", "127.0.0.1", "[::1]"}
		var urls []string
		for i, host := range hosts {
			urls = append(urls, fmt.Sprintf("http://%s:%d", host, ports[i]))
		}
		srv, err := harness.Start(harness.Options{Bin: bin, Flags: []string{"--listen-metrics-urls=" + strings.Join(urls, ",")}})
		if err != nil {
			t.Fatal(label, err)
		}
		defer srv.Close()
		for i, host := range hosts {
			for _, from := range []string{"127.0.0.1", "[::1]"} {
				client := http.Client{Timeout: 3 * time.Second}
				resp, err := client.Get(fmt.Sprintf("http://%s:%d/health", from, ports[i]))
				if err == nil {
					resp.Body.Close()
				}
				reached[label] += fmt.Sprintf("%s from %s: %v\n", host, from, err == nil)
			}
		}
	}
	if reached["etcd"] != reached["rusd"] {
		t.Errorf("etcd:\n%srusd:\n%s", reached["etcd"], reached["rusd"])
	}
}

// TestUnixSocket_P01 serves gRPC on a unix socket, under the name that it has
// for clients built on gRPC's core.
func TestUnixSocket_P01(t *testing.T) {
	t.Parallel()
	for label, bin := range programs() {
		socket := filepath.Join(t.TempDir(), "s")
		srv, err := harness.Launch(harness.Options{Bin: bin, Flags: []string{"--listen-client-urls=unix://" + socket}})
		if err != nil {
			t.Fatal(label, err)
		}
		defer srv.Close()
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		}
		conn, err := grpc.NewClient("passthrough:///s", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial),
			grpc.WithAuthority(strings.ReplaceAll(socket, "/", "%2F")))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx, cancel := context.WithTimeout(t.Context(), harness.StartTimeout)
		defer cancel()
		if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a")}, grpc.WaitForReady(true)); err != nil {
			t.Errorf("%s: %v\n%s", label, err, srv.LogTail(5))
		}
	}
}

// TestMovedMember_F09 starts a member on its data under another name, at
// another address, in a cluster that is said to exist: how a container comes
// back.
func TestMovedMember_F09(t *testing.T) {
	t.Parallel()
	moved := map[string]string{}
	for label, bin := range programs() {
		dir := t.TempDir()
		first, err := harness.Start(harness.Options{Bin: bin, Dir: dir})
		if err != nil {
			t.Fatal(label, err)
		}
		defer first.Close()
		if err := first.Terminate(harness.Patience); err != nil {
			t.Fatal(label, err)
		}
		second, err := harness.Start(harness.Options{Bin: bin, Dir: dir, Flags: []string{
			"--name=renamed", "--initial-cluster=renamed=http://127.0.0.1:1", "--initial-cluster-state=existing", "--advertise-client-urls=http://elsewhere:2379",
		}})
		if err != nil {
			t.Fatal(label, err)
		}
		defer second.Close()
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{second.ClientURL}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		list, err := c.MemberList(t.Context())
		if err != nil {
			t.Fatal(label, err)
		}
		m := list.Members[0]
		moved[label] = fmt.Sprintf("%s at %v, peers as before: %v", m.Name, m.ClientURLs, fmt.Sprint(m.PeerURLs) == fmt.Sprint([]string{first.PeerURL}))
	}
	if moved["etcd"] != moved["rusd"] {
		t.Errorf("etcd: %s\nrusd: %s", moved["etcd"], moved["rusd"])
	}
}
