package harness

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
)

var proxyStarted = regexp.MustCompile(`started gRPC proxy|ready to proxy client requests`)

// StartProxy runs `gateway start` or `grpc-proxy start`, and waits until it listens.
func StartProxy(bin, command string, flags ...string) (*Server, error) {
	ports, err := FreePorts(1)
	if err != nil {
		return nil, err
	}
	s := &Server{opts: Options{Bin: bin}, Addr: fmt.Sprintf("127.0.0.1:%d", ports[0]), ownDir: true}
	if s.Dir, err = os.MkdirTemp("", "rusd-proxy-"); err != nil {
		return nil, err
	}
	s.ClientURL = "http://" + s.Addr
	s.proxyArgs = []string{command, "start", "--listen-addr=" + s.Addr}
	if command == "grpc-proxy" {
		s.proxyArgs = append(s.proxyArgs, "--advertise-client-url="+s.Addr, "--data-dir="+s.DataDir())
	}
	s.proxyArgs = append(s.proxyArgs, flags...)
	if err = s.spawn(); err == nil {
		err = Until(StartTimeout, func() error {
			if s.Alive() && !proxyStarted.MatchString(s.LogTail(1000)) {
				return errors.New("the proxy has not started")
			}
			return nil
		})
	}
	if err != nil || !s.Alive() {
		defer s.Close()
		return nil, errors.Join(err, errors.New(s.LogTail(20)))
	}
	return s, nil
}

// UseProxy sends the side's gRPC calls through the subject's proxy. The server decides on sizes and lists the members.
func (s *Side) UseProxy(flags ...string) (err error) {
	own := []string{"--endpoints=" + s.Server.Addr, "--advertise-client-url=", "--max-send-bytes=16777216"}
	if s.proxy, err = StartProxy(SubjectBin(), "grpc-proxy", append(own, flags...)...); err == nil {
		s.Conn.Close()
		s.Conn, err = Dial(s.proxy.Addr)
	}
	if err == nil {
		_, err = s.settledStatus()
	}
	return err
}

func scrapePage(url string) (string, error) {
	response, err := (&http.Client{Timeout: Patience}).Get(url)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	return string(page), err
}

// ScrapeSeries reads the value of one series from a page of metrics.
func ScrapeSeries(url, series string) (value float64, err error) {
	page, err := scrapePage(url)
	_, rest, found := strings.Cut(page, "\n"+series+" ")
	if !found {
		return 0, errors.Join(err, fmt.Errorf("%s has no %s", url, series))
	}
	_, err = fmt.Sscan(rest, &value)
	return value, err
}

// ScrapeSum adds up the series of a metric that has labels.
func ScrapeSum(url, metric string) (sum float64, err error) {
	page, err := scrapePage(url)
	for line := range strings.Lines(page) {
		if _, text, _ := strings.Cut(line, "} "); err == nil && strings.HasPrefix(line, metric+"{") {
			var value float64
			_, err = fmt.Sscan(text, &value)
			sum += value
		}
	}
	return sum, err
}
