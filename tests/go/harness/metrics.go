package harness

import (
	"io"
	"net/http"
	"strings"
	"time"
)

// Metrics returns the text of /metrics of a server without TLS. It is empty if the server does not respond.
func (s *Server) Metrics() string { return s.Page("/metrics") }

// Page returns the body at any path, whatever its status.
func (s *Server) Page(path string) string {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	scraped, err := client.Get("http://" + s.Addr + path)
	if err != nil {
		return ""
	}
	defer scraped.Body.Close()
	text, _ := io.ReadAll(scraped.Body)
	return string(text)
}

// HasPausedLog says whether a member takes no entries because its disk is full.
func (s *Server) HasPausedLog() bool {
	return strings.Contains(s.Metrics(), "\nrusd_disk_log_paused 1")
}
