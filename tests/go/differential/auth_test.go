package differential

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"rusd/tests/harness"
)

// rusdWithAuth is for what etcd does not promise.
func rusdWithAuth(t *testing.T, flags ...string) user {
	if harness.SelfCheck() {
		t.Skip("not a promise of etcd")
	}
	t.Parallel()
	srv, err := harness.Start(harness.Options{Bin: harness.SubjectBin(), Flags: append([]string{"--bcrypt-cost=4"}, flags...)})
	harness.Check(t, err)
	nobody := user{T: t, side: &harness.Side{Label: "rusd", Server: srv, Conn: harness.Must(harness.Dial(srv.Addr))}}
	t.Cleanup(nobody.side.Close)
	nobody.enableAuth(exact)
	return nobody
}

// TestSignedTokens_A05 shows each server the tokens of the other.
func TestSignedTokens_A05(t *testing.T) {
	t.Parallel()
	private := func(kind string, der []byte) string { return ",priv-key=" + harness.File(t, harness.PEM(kind, der)) }
	pkcs8 := func(key any) string { return private("PRIVATE KEY", harness.Must(x509.MarshalPKCS8PrivateKey(key))) }
	public := func(key crypto.Signer) string {
		return ",pub-key=" + harness.File(t, harness.PEM("PUBLIC KEY", harness.Must(x509.MarshalPKIXPublicKey(key.Public()))))
	}
	r := harness.Must(rsa.GenerateKey(rand.Reader, 2048))
	p256 := harness.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	p384 := harness.Must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	p521 := harness.Must(ecdsa.GenerateKey(elliptic.P521(), rand.Reader))
	_, ed, _ := ed25519.GenerateKey(rand.Reader)
	certificate := harness.SelfSigned(t, "issuer", func(c *harness.Certificate) { c.Key = r })
	for _, c := range []struct{ method, signs, verifies string }{
		{"HS512", ",priv-key=" + harness.File(t, []byte("short\n")), ""},
		{"RS256", private("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(r)), ",pub-key=" + certificate.CertFile},
		{"PS384", pkcs8(r) + public(r), ""},
		{"ES256", private("EC PRIVATE KEY", harness.Must(x509.MarshalECPrivateKey(p256))), ""},
		{"ES384", pkcs8(p384) + public(p384), ""},
		{"ES512", private("EC PRIVATE KEY", harness.Must(x509.MarshalECPrivateKey(p521))), public(p521)},
		{"ES512", pkcs8(p521) + public(p521), ""},
		{"EdDSA", pkcs8(ed), public(ed)},
	} {
		t.Run(c.method, func(t *testing.T) {
			start := func(keys string) (user, user) {
				pair := authPair(t, nil, "--auth-token=jwt,sign-method="+c.method+keys)
				etcd, rusd := user{T: t, side: pair.Etcd}, user{T: t, side: pair.Subject}
				etcd.enableAuth(exact)
				rusd.enableAuth(exact)
				return etcd, rusd
			}
			etcd, rusd := start(c.signs)
			ofEtcd, ofRusd := etcd.logIn("ann"), rusd.logIn("ann")
			exchange := func() {
				ofEtcd.at(rusd.side).must("put a 1", "get a")
				ofRusd.at(etcd.side).must("put a 1", "get a")
			}
			exchange()
			if c.verifies != "" {
				etcd, rusd = start(c.verifies)
				exchange()
				login := `Authenticate name:"ann" password:"ann-secret"`
				rusd.expect(login, etcd.ask(login))
			}
			unsigned := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`))
			rusd.token = unsigned + "." + strings.Split(ofRusd.token, ".")[1] + "."
			rusd.expect("get a", "invalid auth token")
		})
	}
	other := harness.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	for _, keys := range []string{pkcs8(p256) + public(other), pkcs8(r), ",priv-key=missing"} {
		srv := harness.Must(harness.Launch(harness.Options{Bin: harness.SubjectBin(), Flags: []string{"--auth-token=jwt,sign-method=ES256" + keys}}))
		defer srv.Close()
		if code, err := srv.AwaitEnd(harness.Patience); err != nil || code != 1 || !strings.Contains(srv.LogTail(10), "token") {
			t.Errorf("%s: exit code %d, %v\n%s", keys, code, err, srv.LogTail(10))
		}
	}
}

func TestOddClaims_A05(t *testing.T) {
	t.Parallel()
	secret, encode := []byte(rand.Text()), base64.RawURLEncoding.EncodeToString
	for _, side := range authPair(t, nil, "--auth-token=jwt,sign-method=HS256,priv-key="+harness.File(t, secret)).Sides() {
		nobody := user{T: t, side: side}
		nobody.enableAuth(exact)
		with := func(claims string) user {
			message := encode([]byte(`{"alg":"HS256","kid":5}`)) + "." + encode([]byte(claims))
			mac := hmac.New(sha256.New, secret)
			mac.Write([]byte(message))
			return user{t, side, message + "." + encode(mac.Sum(nil))}
		}
		// enableAuth makes six changes.
		const root = `{"username":"root","revision":7,`
		for _, claim := range []string{`"exp":4e9`, `"exp":1,"exp":4e9`, `"sub":{"a":1},"iss":[1],"iat":"x"`} {
			with(root + claim + "}").must("get a")
		}
		for _, claim := range []string{`"exp":null`, `"exp":"4e9"`, `"nbf":null`, `"nbf":4e9`, `"revision":null`} {
			with(root+claim+"}").expect("get a", "invalid auth token")
		}
		with(`["root",7,1,4e9]`).expect("get a", "invalid auth token")
	}
}

func TestOddHashes_A16(t *testing.T) {
	t.Parallel()
	const hash = "$2a$04$abcdefghijklmnopqrstuuges0.lCvw6dVHoVkOV0ih0Cvqc9/S82"
	for _, side := range authPair(t, nil).Sides() {
		nobody := user{T: t, side: side}
		nobody.enableAuth(exact)
		root := nobody.logIn("root")
		for stored, want := range map[string]string{
			hash + "\n": "token", "$2" + hash[3:]: "token", strings.Replace(hash, "uu", "uv", 1): "token",
			hash[:59]: "authentication failed", "$3" + hash[2:]: "authentication failed", "": "authentication failed",
		} {
			root.must(`UserChangePassword name:"ann" hashedPassword:"` + base64.StdEncoding.EncodeToString([]byte(stored)) + `"`)
			nobody.expect(`Authenticate name:"ann" password:"known"`, want)
			nobody.expect(`Authenticate name:"ann"`, "authentication failed")
		}
	}
}

func TestSigningKeysAreReloaded_A05(t *testing.T) {
	key := harness.File(t, []byte(rand.Text()))
	nobody := rusdWithAuth(t, "--auth-token=jwt,sign-method=HS256,priv-key="+key)
	before := nobody.logIn("ann")
	harness.Check(t, os.WriteFile(key, nil, 0o600))
	nobody.logIn("ann").must("get a")
	before.must("get a")
	harness.Check(t, os.WriteFile(key, []byte(rand.Text()), 0o600))
	before.await("get a", "invalid auth token")
	nobody.logIn("ann").must("get a")
}

func TestCommonName_A06(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t, "authority")
	for _, names := range []bool{true, false} {
		for _, side := range authPair(t, authority.Issue(t, ""), fmt.Sprint("--client-cert-auth=", names)).Sides() {
			named := func(name string) user {
				conn := harness.Must(harness.DialTLS(side.Server.Addr, authority.Issue(t, name).Client()))
				t.Cleanup(func() { conn.Close() })
				return user{T: t, side: &harness.Side{Label: side.Label, Conn: conn}}
			}
			root, ann := named("root"), named("ann")
			root.enableAuth(exact)
			if !names {
				root.expect("get a", "user name is empty")
				continue
			}
			root.must("put z 1", "UserList")
			ann.must("put a 1", "get a")
			ann.expect("get z", "permission denied")
			named("stranger").expect("get a", "permission denied")
			named("").expect("get a", "permission denied")
			named("").must("Status")
			root.logIn("ann").expect("get z", "permission denied")
			// A proxy's certificate does not stand for the clients behind it.
			forwarded := metadata.AppendToOutgoingContext(t.Context(), "grpcgateway-accept", "*/*")
			get := func(ctx context.Context) error {
				_, err := pb.NewKVClient(root.side.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
				return err
			}
			if err := get(forwarded); !strings.Contains(fmt.Sprint(err), "user name is empty") {
				t.Errorf("%s: a forwarded call without a token: %v", side.Label, err)
			}
			harness.Check(t, get(metadata.AppendToOutgoingContext(forwarded, "token", root.logIn("ann").token)))
			root.token = "wrong.1"
			root.expect("get a", "invalid auth token")
		}
	}
}

func TestTheClientLogsInAgain_E06(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"simple", "jwt,sign-method=HS256,priv-key=" + harness.File(t, []byte(rand.Text()))} {
		for _, side := range authPair(t, nil, "--auth-token="+kind).Sides() {
			c, err := clientv3.New(clientv3.Config{Endpoints: []string{side.Server.ClientURL}, Username: "ann", Password: "ann-secret", Logger: zap.NewNop()})
			harness.Check(t, err)
			defer c.Close()
			nobody := user{T: t, side: side}
			nobody.enableAuth(exact)
			for range 2 {
				_, err = c.Put(t.Context(), "a", "1")
				harness.Check(t, err)
				nobody.logIn("root").must(`UserChangePassword name:"ann" password:"ann-secret"`)
			}
		}
	}
}

func TestAUserIsAddedByItsHash_A08(t *testing.T) {
	root := rusdWithAuth(t).logIn("root")
	// Made by crypt(3).
	hash := base64.StdEncoding.EncodeToString([]byte("$2a$04$abcdefghijklmnopqrstuuges0.lCvw6dVHoVkOV0ih0Cvqc9/S82"))
	root.must(`UserAdd name:"u" hashedPassword:"`+hash+`"`, `Authenticate name:"u" password:"known"`)
	root.expect(`Authenticate name:"u"`, "authentication failed")
}

// TestPasswordFlood_A03 goes by order and not by time: the right password
// overtakes wrong ones that were there first.
func TestPasswordFlood_A03(t *testing.T) {
	nobody := rusdWithAuth(t, "--bcrypt-cost=11")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const connections, guesses = 4, 2000
	full, tried := make(chan bool, guesses), make(chan bool, guesses)
	for range connections {
		conn := harness.Must(harness.Dial(nobody.side.Server.Addr))
		defer conn.Close()
		for i := range guesses / connections {
			go func() {
				_, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: []string{"ann", "stranger"}[i%2]})
				if strings.Contains(showError(err), "too many requests") {
					full <- true
				} else {
					tried <- true
				}
			}()
		}
	}
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if len(full) == 0 {
			return fmt.Errorf("none of %d guesses is refused", guesses)
		}
		return nil
	}))
	nobody.logIn("ann").must("put a 1", "get a")
	if len(tried) > guesses/4 {
		t.Errorf("%d wrong passwords were tried before the right one", len(tried))
	}
}

func TestSecretsAreNotShown_A16(t *testing.T) {
	nobody := rusdWithAuth(t, "--log-level=debug", "--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns", "--metrics=extensive")
	root, forger := nobody.logIn("root"), user{t, nobody.side, "forged-secret.1"}
	root.must("put a 1", "get a", `Watch key:"a"`, `UserChangePassword name:"ann" password:"new-secret"`,
		`UserAdd name:"bot" password:"unused-secret" options{no_password:true}`)
	shown := nobody.ask(`Authenticate name:"misplaced-secret"`) + nobody.ask(`Authenticate name:"ann" password:"wrong-secret"`) +
		forger.ask("get a") + root.ask(`UserAdd name:"long" password:"{x*80}-secret"`) + nobody.ask("http GET /metrics")
	srv := nobody.side.Server
	harness.Check(t, srv.Terminate(harness.Patience))
	shown += string(harness.Must(os.ReadFile(srv.LogPath())))
	for text, wanted := range map[string]bool{
		"login failed": true, "AuthUserChangePassword": true, "rusd_auth_failed_logins_total 2": true,
		"-secret": false, root.token[:16]: false, "$2a$": false, base64.StdEncoding.EncodeToString([]byte("$2a$04")): false,
	} {
		if strings.Contains(shown, text) != wanted {
			t.Errorf("%q in log, metrics or errors: %v", text, !wanted)
		}
	}
	harness.Check(t, filepath.WalkDir(srv.DataDir(), func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() && bytes.Contains(harness.Must(os.ReadFile(path)), []byte("-secret")) {
			t.Errorf("a password is in %s", path)
		}
		return err
	}))
}
