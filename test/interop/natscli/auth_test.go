package natscli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// pushAndQuery runs `nats auth account push` and `query` as an ordinary user and as a system
// user. They need a server in operator mode, so they are not in commands.txt.
func pushAndQuery(t *testing.T, cli, server string) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	port, err := rig.FreePort()
	check(err)
	r := &runner{cli: cli, url: "nats://" + rig.Addr(port), home: dir}
	run := func(args string, more ...string) error {
		return r.run1(command{args: append(strings.Fields(args), more...)})
	}
	read := func(name string) string {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(dir, name))
		check(err)
		return string(text)
	}
	admin, user := filepath.Join(dir, "admin.creds"), filepath.Join(dir, "user.creds")
	check(run("auth operator add OP"))
	check(run("auth account add APP --defaults"))
	check(run("auth user add admin SYSTEM --defaults --credential", admin))
	check(run("auth user add user APP --defaults --credential", user))

	const store = "nats/nsc/stores/OP/"
	operator := read(store + "OP.jwt")
	claims, err := jwt.DecodeOperatorClaims(operator)
	check(err)
	conf, err := rig.WriteFile(dir, "server.conf", fmt.Sprintf(
		"listen: %q\noperator: %q\nresolver { type: full, dir: %q }\nresolver_preload { %s: %q }\n",
		rig.Addr(port), operator, filepath.Join(dir, "jwt"), claims.SystemAccount, read(store+"accounts/SYSTEM/SYSTEM.jwt")))
	check(err)
	proc, err := rig.Start("server", filepath.Join(dir, "log"), server, "-c", conf)
	check(err)
	defer proc.Kill()
	ready := make(chan struct{})
	nc, err := nats.Connect(r.url, nats.UserCredentials(admin), nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1),
		nats.ReconnectWait(10*time.Millisecond), nats.ConnectHandler(func(*nats.Conn) { close(ready) }))
	check(err)
	defer nc.Close()
	select {
	case <-ready:
	case <-time.After(rig.StartTimeout):
		t.Fatalf("the system user cannot log in:\n%s", proc.Log(2000))
	}

	check(run("auth account push APP --creds", admin))
	check(run("auth account query APP", filepath.Join(dir, "queried.jwt"), "--creds", admin))
	if got, want := read("queried.jwt"), read(store+"accounts/APP/APP.jwt"); got != want {
		t.Errorf("query returns %s, want the pushed %s", got, want)
	}
	check(run("pub hello world --creds", user))
	for _, verb := range []string{"push", "query"} {
		if err := run("auth account "+verb+" APP --creds", user); err == nil || !strings.Contains(err.Error(), "system privileges") {
			t.Errorf("%s by an ordinary user: %v", verb, err)
		}
	}
}
