package secure

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

func TestListeners_P02_P03_P15(t *testing.T) {
	own := h.SelfSigned(t, "own")
	both(t, func(t *testing.T, bin string) {
		twin, plain, secure, metrics, socket := freeAddr(), freeAddr(), freeAddr(), freeAddr(), t.TempDir()+"/s"
		urls := []string{"http://" + twin, "https://" + twin, "http://" + plain, "https://" + secure, "unixs://" + socket}
		launch(t, bin, own, "--listen-client-urls="+strings.Join(urls, ","), "--listen-metrics-urls=https://"+metrics)
		for _, protocols := range [][]string{nil, {"http/1.1"}} {
			config := own.Client()
			config.NextProtos = protocols
			for _, url := range urls[:4] {
				await(t, url+"/version", config)
			}
			await(t, urls[4], config)
			await(t, "https://"+metrics+"/metrics", config)
		}
		for url, config := range map[string]*tls.Config{
			"http://" + secure: nil, "https://" + plain: own.Client(), "https://" + metrics: {InsecureSkipVerify: true},
		} {
			if _, err := get(url+"/metrics", config); err == nil {
				t.Error(url, "answers")
			}
		}
	})
}

func TestVersionsAndSuites_T06(t *testing.T) {
	own := h.SelfSigned(t, "own")
	both(t, func(t *testing.T, bin string) {
		old, recent := own.Client(), own.Client()
		old.MaxVersion, recent.MinVersion = tls.VersionTLS12, tls.VersionTLS13
		admits(t, start(t, bin, own, "--tls-min-version=TLS1.3"), "1.2", old, false, false)
		admits(t, start(t, bin, own, "--tls-max-version=TLS1.2"), "1.3", recent, false, false)
		s := start(t, bin, own, "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")
		admits(t, s, "1.3 has its own suites", recent, true, true)
		admits(t, s, "that suite", old, true, true)
		old.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}
		admits(t, s, "another suite", old, false, false)
	})
}

func TestWeakSuitesInAListAreSkipped_T06(t *testing.T) {
	own, good := h.SelfSigned(t, "own"), "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
	var weak []string
	for _, suite := range append(tls.CipherSuites(), tls.InsecureCipherSuites()...) {
		if strings.Contains(suite.Name, "_CBC_") || strings.Contains(suite.Name, "_RC4_") || strings.HasPrefix(suite.Name, "TLS_RSA_") {
			weak = append(weak, suite.Name)
		}
	}
	list := "--cipher-suites=" + strings.Join(weak, ",")
	both(t, func(t *testing.T, bin string) {
		s, old := start(t, bin, own, list+","+good), own.Client()
		old.MaxVersion = tls.VersionTLS12
		admits(t, s, "the good suite", old, true, true)
		old.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}
		admits(t, s, "a suite that is not listed", old, false, false)
		if bin == h.EtcdBin() {
			return
		}
		logged(t, s, "skipping unsupported cipher suites in --cipher-suites: "+weak[0])
		for flag, reason := range map[string]string{
			list: "none of these cipher suites is supported", list + ",TYPO," + good: "unexpected TLS cipher suite TYPO",
		} {
			s := launch(t, bin, own, flag)
			if code, err := s.AwaitEnd(h.Patience); code != 1 {
				t.Error(reason, code, err)
			}
			logged(t, s, reason)
		}
	})
}

func TestHalfOpenHandshakes_T10_V12(t *testing.T) {
	own := h.SelfSigned(t, "own")
	s := start(t, rusd(t), own)
	var crowd []net.Conn
	for _, addr := range []string{s.Addr, strings.TrimPrefix(s.PeerURL, "https://")} {
		for i := range 2000 {
			conn := h.Must(net.DialTimeout("tcp", addr, h.Patience))
			defer conn.Close()
			// Nothing, or the beginning of a hello.
			conn.Write([]byte{22, 3, 1, 2, 0, 1}[:i%7])
			crowd = append(crowd, conn)
		}
	}
	admits(t, s, "in the crowd", own.Client(), true, true)
	logged(t, s, "too many TLS handshakes are unfinished")
	for _, conn := range crowd {
		conn.SetDeadline(time.Now().Add(h.Patience))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("one stays open")
		}
	}
}

// A member tells nothing to a server that is not who it should be.
func TestWhomAMemberDials_T08(t *testing.T) {
	bin, ca := rusd(t), h.NewAuthority(t, "ca")
	own, revoked := ca.Issue(t, "own"), ca.Issue(t, "own")
	for reason, shown := range map[string]*h.Certificate{
		"not 127.0.0.1": ca.Issue(t, "own", elsewhere), "has expired": ca.Issue(t, "own", expired), "is revoked": revoked,
		"signed by unknown authority": h.SelfSigned(t, "own"), "none of the allowed names": ca.Issue(t, "other"),
	} {
		other, url := launch(t, bin, shown), "https://"+freeAddr()
		logged(t, other, "serving peer traffic")
		logged(t, launch(t, bin, own, "--initial-cluster-state=existing", "--initial-advertise-peer-urls="+url,
			"--initial-cluster=m0="+url+",other="+other.PeerURL, "--peer-cert-allowed-cn=own",
			"--peer-crl-file="+h.File(t, ca.Revoke(revoked))), reason)
	}
}
