package broker

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

func TestOptions(t *testing.T) {
	for want, o := range map[string]Options{
		"port 70000":     {Port: 70000},
		"invalid subj":   {Users: []User{{Name: "a", Permissions: &Permissions{Publish: SubjectPermission{Allow: []string{"a..b"}}}}}},
		"twice":          {Users: []User{{Name: "a"}, {Name: "a"}}},
		"neither a name": {Users: []User{{}}},
		"nkey":           {Users: []User{{NKey: "UABC"}}},
		"no_auth_user":   {NoAuthUser: "x"},
		"max_pending":    {MaxPending: 1000},
		"max_payload":    {MaxPayload: 1 << 30},
	} {
		if _, err := New(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want one with %q", err, want)
		}
	}
	s := run(t, Options{})
	port := s.Addr().(*net.TCPAddr).Port
	twin, err := New(Options{Host: "127.0.0.1", Port: port})
	check(t, err)
	if err := twin.Start(); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("127.0.0.1:%d: address already in use; ", port)) {
		t.Errorf("error %v", err)
	}
}
