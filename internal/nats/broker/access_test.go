package broker

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
)

func TestInterestFollowsPermissions(t *testing.T) {
	o := Options{NoListen: true, NoAuthUser: "u"}
	deny := func(subjects ...string) Options {
		o.Users = []User{{Name: "u", Password: "p", Permissions: &Permissions{Subscribe: SubjectPermission{Deny: subjects}}}}
		return o
	}
	s := run(t, deny("t.a", "other"))
	var changes []string // guarded by s.interestMu
	_, err := addLeaf(t, s.Account(), LeafOptions{}).WatchAccess("t.>", func(in Interest, present bool) {
		changes = append(changes, fmt.Sprintf("%q %v", in.Access, present))
	})
	check(t, err)
	nc, err := nats.Connect("", nats.InProcessServer(s))
	check(t, err)
	defer nc.Close()
	sub, err := nc.SubscribeSync("t.>")
	check(t, err)
	check(t, nc.Flush())
	check(t, s.Reload(deny()))
	check(t, s.Reload(deny("t.b")))
	check(t, sub.Unsubscribe())
	check(t, nc.Flush())
	s.interestMu.Lock()
	defer s.interestMu.Unlock()
	same(t, "changes", fmt.Sprint(changes), `["\n\tt.a" true "" true "\n\tt.a" false "\n\tt.b" true "" false "\n\tt.b" false]`)
}
