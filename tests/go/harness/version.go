package harness

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var settledVersion = regexp.MustCompile(`"etcdcluster":"3\.[1-9]`)

// AwaitClusterVersion waits until the server has stored the cluster version, which rusd needs to adopt its directory.
// etcd serves before it has set the version, and sets 3.0.0 until its leader has reached all members.
func (s *Server) AwaitClusterVersion() error {
	transport := &http.Transport{TLSClientConfig: s.TLS(), DisableKeepAlives: true}
	client := http.Client{Timeout: Patience, Transport: transport}
	return Until(Patience, func() error {
		response, err := client.Get(s.ClientURL + "/version")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err == nil && !settledVersion.Match(body) {
			return fmt.Errorf("%s has no cluster version: %s", s.ClientURL, body)
		}
		if err != nil || !strings.HasPrefix(filepath.Base(s.opts.Bin), "etcd") {
			return err
		}
		return s.commitBackend()
	})
}

// commitBackend makes etcd commit its backend now instead of within 100 ms. A SIGTERM does not ensure that, because etcd
// may serve before it has installed its signal handler.
func (s *Server) commitBackend() error {
	conn, err := DialTLS(s.Addr, s.TLS())
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	_, err = pb.NewMaintenanceClient(conn).Hash(ctx, &pb.HashRequest{})
	// The backend was committed when auth was enabled. Before 3.6, this error has no code of its own.
	if err != nil && strings.Contains(err.Error(), "user name is empty") {
		return nil
	}
	return err
}
