package ctl

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// fetchAnew gets a page on a new connection, as a kubelet does.
func fetchAnew(t *testing.T, url string) string {
	t.Helper()
	client := http.Client{Timeout: h.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	response := h.Need(client.Get(url))(t)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", url, response.Status)
	}
	return string(h.Need(io.ReadAll(response.Body))(t))
}

func TestProbesAndPeersAnswerAtTheConnectionLimit(t *testing.T) {
	t.Parallel()
	metricsAddr := fmt.Sprint("127.0.0.1:", h.Need(h.FreePorts(1))(t)[0])
	options := ofRusd("--listen-metrics-urls=http://" + metricsAddr)
	// The limit is then 50 connections.
	options.Under = []string{"sh", "-c", `ulimit -n 200 && exec "$@"`, "sh"}
	m := startGoverned(t, options).Members[0]
	dial := func(addr string) net.Conn {
		conn := h.Need(net.Dial("tcp", addr))(t)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	var idle []net.Conn
	for _, addr := range []string{m.Addr, metricsAddr} {
		for range 100 {
			idle = append(idle, dial(addr))
		}
		for _, path := range []string{"/livez", "/readyz", "/health"} {
			fetchAnew(t, "http://"+addr+path)
		}
	}
	fetchAnew(t, m.PeerURL+"/version")
	metrics := fetchAnew(t, m.ClientURL+"/metrics")
	for _, line := range []string{"connections 50", "connections_limit 50", `connection_limit_reached_total \d{3}`} {
		if !regexp.MustCompile("\nrusd_client_" + line + "\n").MatchString(metrics) {
			t.Errorf("the metrics lack rusd_client_%s", line)
		}
	}
	h.Check(t, h.Until(h.Patience, func() error { return lacks(m.LogTail(50), "reached the limit of client connections") }))

	// Any other request waits until the limit has room.
	waiting := dial(m.Addr)
	h.Need(io.WriteString(waiting, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"))(t)
	h.Check(t, waiting.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
	_, err := waiting.Read(make([]byte, 1))
	h.Check(t, lacks(err, "timeout"))
	for _, conn := range idle {
		conn.Close()
	}
	h.Check(t, waiting.SetReadDeadline(time.Now().Add(h.Patience)))
	h.Check(t, lacks(h.Need(bufio.NewReader(waiting).ReadString('\n'))(t), "200 OK"))
}
