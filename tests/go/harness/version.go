package harness

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
)

var settledVersion = regexp.MustCompile(`"etcdcluster":"3\.[1-9]`)

// AwaitClusterVersion waits until the server knows the cluster version, which rusd needs to adopt its directory. etcd
// serves before it has set the version, and sets 3.0.0 until its leader has reached all members.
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
		return err
	})
}
