package main

import (
	"fmt"
	"os"

	"rusd/tests/harness"
)

// scratch is a directory for certificates.
type scratch string

func (s scratch) TempDir() string { return harness.Must(os.MkdirTemp(string(s), "")) }

// overTLS measures gets and puts on a server that has a plain port and one with
// mutual TLS, so that the cost of TLS can be read off.
func overTLS(sub subject, r *recorder) error {
	s := r.settings
	dir := scratch(scratch(s.dir).TempDir())
	defer os.RemoveAll(string(dir))
	own := harness.NewAuthority(dir, "ca").Issue(dir, "bench")
	config := own.Client()
	config.ServerName, config.NextProtos = "localhost", []string{"h2"}
	ports := harness.Must(harness.FreePorts(2))
	plain, secure := fmt.Sprintf("127.0.0.1:%d", ports[0]), fmt.Sprintf("127.0.0.1:%d", ports[1])
	var names []string
	var loads []load
	for _, clients := range []int{1, 64} {
		row := func(call string, op func(int) operation) {
			if name := fmt.Sprintf("TLS %s, %d clients", call, clients); s.wants(name) {
				names = append(names, name, name+": the same in plain text")
				loads = append(loads, load{addr: secure, tls: config, clients: clients, make: op}, load{addr: plain, clients: clients, make: op})
			}
		}
		row("get", func(int) operation { return newGet(s.keys, false) })
		row("put", func(int) operation { return newPut(s.keys, s.valueSize) })
	}
	if loads == nil {
		return nil
	}
	flags := append([]string{"--listen-client-urls=http://" + plain + ",https://" + secure}, sub.flags...)
	srv, err := harness.Launch(harness.Options{Bin: sub.bin, Flags: flags, Dir: string(dir), TLS: own})
	if err != nil {
		return err
	}
	r.srv.Close()
	r.srv, srv.Addr = srv, secure
	defer srv.Close()
	if err := srv.WaitReady(harness.StartTimeout); err != nil {
		return err
	}
	if _, err := fillKeys(plain, s.keys, s.valueSize); err != nil {
		return err
	}
	for i, l := range loads {
		l.duration = s.duration
		m, err := r.observe(names[i], l.run)
		if err != nil {
			return err
		}
		r.add(m)
	}
	return nil
}
