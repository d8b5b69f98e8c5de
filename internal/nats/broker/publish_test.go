package broker

import (
	"fmt"
	"strings"
	"testing"

	"petiole/internal/base/subject/transform"
)

// TestVerdictComesFirst checks what a verbose, pedantic client gets for one published message. The
// order must be: first the warning, then +OK or -ERR, then its own copy of the message or "no
// responders", and last the trace.
func TestVerdictComesFirst(t *testing.T) {
	s := run(t, Options{
		Users:    []User{{Name: "u", Password: "p", Permissions: &Permissions{Publish: SubjectPermission{Deny: []string{"no.>"}}}}},
		Mappings: []transform.Mapping{{Source: "lost", Destinations: []transform.Destination{{Subject: "lost"}}}},
	})
	r := rawDial(t, s)
	r.send(`CONNECT {"user":"u","pass":"p","headers":true,"no_responders":true}` + "\r\nSUB own.* 1\r\nSUB re 2\r\nSUB trace 3\r\n")
	r.expect("+OK\r\n+OK\r\n+OK\r\n+OK\r\n")
	const traced = "Nats-Trace-Dest: trace\r\n"
	for _, c := range []struct{ subjects, header, want string }{
		{"own.x", "", "+OK|HMSG own.x"},
		{"own.*", "", "-ERR 'Invalid|+OK|HMSG own.*"},
		{"no.*", "", "-ERR 'Invalid|-ERR 'Permissions"},
		{"own.x _R_.x", "", "-ERR 'Permissions"},
		{"unknown re", "", "+OK|HMSG re"},
		{"lost re", "", "+OK|HMSG re"},
		{"own.*", traced, "+OK|HMSG own.*|MSG trace"},
		{"no.x re", traced, "-ERR 'Permissions|MSG trace"},
		{"unknown re", traced, "+OK|HMSG re|MSG trace"},
		{"lost re", traced, "+OK|HMSG re|MSG trace"},
		{"own.x re", "Nats-Trace-Dest: no.trace\r\n", "-ERR 'Permissions"},
		{"own.x re", "Nats-Trace-Dest: *\r\nNats-Trace-Only: true\r\n", "+OK"},
	} {
		hdr := "NATS/1.0\r\n" + c.header + "\r\n"
		r.send(fmt.Sprintf("HPUB %s %d %[2]d\r\n%s\r\nPING\r\n", c.subjects, len(hdr), hdr))
		var got []string
		for line := ""; line != "PONG\r\n"; {
			var err error
			line, err = r.r.ReadString('\n')
			check(t, err)
			if f := strings.Fields(line); len(f) > 0 && strings.Contains("+OK -ERR HMSG", f[0]) {
				got = append(got, strings.Join(f[:min(2, len(f))], " "))
			}
		}
		if got := strings.Join(got, "|"); got != c.want {
			t.Errorf("%s with %q: got %s, want %s", c.subjects, c.header, got, c.want)
		}
	}
}
