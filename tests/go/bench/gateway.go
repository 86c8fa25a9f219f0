package main

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"
)

// gateway measures gets and puts in JSON, each client on an HTTP/1.1
// connection of its own.
func gateway(r *recorder) error {
	s := r.settings
	value := make([]byte, s.valueSize)
	rand.NewChaCha8([32]byte{}).Read(value)
	for _, call := range []struct{ name, path, fields string }{
		{"get", "/v3/kv/range", ""},
		{"put", "/v3/kv/put", fmt.Sprintf(`"value":%q,`, base64.StdEncoding.EncodeToString(value))},
	} {
		for _, clients := range []int{1, 64} {
			name := fmt.Sprintf("gateway %s, %d clients", call.name, clients)
			if !s.wants(name) {
				continue
			}
			p := posts{r.srv.Addr, call.path, call.fields, s.keys}
			m, err := r.observe(name, func() (*result, error) { return p.run(clients, s.duration) })
			if err != nil {
				return err
			}
			r.add(m)
		}
	}
	return nil
}

// posts are requests with some fields and a random key.
type posts struct {
	addr, path, fields string
	keys               int
}

func (p posts) run(clients int, duration time.Duration) (*result, error) {
	hists, errs := make([]histogram, clients), make([]error, clients)
	begin := time.Now()
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() { errs[i] = p.repeat(begin.Add(duration), &hists[i]) })
	}
	wg.Wait()
	res := &result{elapsed: time.Since(begin)}
	for i := range clients {
		if errs[i] != nil {
			return nil, errs[i]
		}
		res.hist.merge(&hists[i])
	}
	return res, nil
}

// repeat writes to the socket itself, to leave the processors to the server.
func (p posts) repeat(until time.Time, hist *histogram) error {
	conn, err := net.Dial("tcp", p.addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(until.Add(time.Minute))
	answers := bufio.NewReader(conn)
	var body []byte
	for started := time.Now(); started.Before(until); started = time.Now() {
		body = fmt.Appendf(body[:0], `{%s"key":"%s"}`, p.fields, base64.StdEncoding.EncodeToString(key(rand.IntN(p.keys))))
		if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s", p.path, p.addr, len(body), body); err != nil {
			return err
		}
		resp, err := http.ReadResponse(answers, nil)
		if err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %v", resp.Status, err)
		}
		hist.add(time.Since(started))
	}
	return nil
}
