package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// authenticated measures a user who has the range of the keys and is not root,
// on a server of its own. The kind "off" is the same without auth.
func (r *recorder) authenticated(sub subject, kind string) error {
	s := r.settings
	get, put := "auth "+kind+", get, 64 clients", "auth "+kind+", put, 64 clients"
	login := "auth " + kind + ", login, 16 clients"
	logsIn := kind != "off" && s.wants(login)
	if !s.wants(get) && !s.wants(put) && !logsIn {
		return nil
	}
	dir, err := os.MkdirTemp(s.dir, "auth-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if kind == "JWT" {
		key, file := harness.Must(rsa.GenerateKey(rand.Reader, 2048)), filepath.Join(dir, "key")
		if err := os.WriteFile(file, harness.PEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key)), 0o600); err != nil {
			return err
		}
		sub.flags = append(slices.Clone(sub.flags), "--auth-token=jwt,sign-method=RS256,ttl=24h,priv-key="+file)
	}
	_, srv, err := startTime(sub, dir)
	if err != nil {
		return err
	}
	defer srv.Close()
	defer func(usual *harness.Server) { r.srv = usual }(r.srv)
	r.srv = srv
	var headers [][2]string
	if _, err = fillKeys(srv.Addr, s.keys, s.valueSize); err == nil && kind != "off" {
		var token string
		token, err = enableAuth(srv)
		headers = [][2]string{{"token", token}}
	}
	if err != nil {
		return err
	}
	err = errors.Join(
		r.load(get, load{clients: 64, headers: headers, make: func(int) operation { return newGet(s.keys, false) }}),
		r.load(put, load{clients: 64, headers: headers, make: func(int) operation { return newPut(s.keys, s.valueSize) }}))
	if err != nil || !logsIn {
		return err
	}
	// Last, because password checks that are still queued would slow the next load.
	return r.load(login, load{clients: 16, make: func(int) operation { return newLogin("app") }})
}

// newLogin logs in as a user whose password is its name.
func newLogin(user string) operation {
	return &fixed{"/etcdserverpb.Auth/Authenticate", newTemplate(&pb.AuthenticateRequest{Name: user, Password: user}), 1}
}

// enableAuth returns the token of that user.
func enableAuth(srv *harness.Server) (string, error) {
	conn, err := harness.DialTLS(srv.Addr, srv.TLS())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	auth := pb.NewAuthClient(conn)
	note := func(_ any, failure error) { err = first(err, failure) }
	for _, name := range []string{"root", "app"} {
		note(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
		note(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}))
		note(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
	}
	keys := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(keyPrefix), RangeEnd: []byte(keyPrefix + "\xff")}
	note(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "app", Perm: keys}))
	note(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	login, failure := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "app", Password: "app"})
	return login.GetToken(), first(err, failure)
}
