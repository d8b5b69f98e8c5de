package devices

import (
	"errors"
	"maps"
	"testing"
	"time"

	"petiole/hub/internal/introduced"
)

func withRule() Rights {
	r := exports("A=B")
	r.Exports[0].Reduce = "changes"
	return r
}

func TestWhichEntriesHaveARule(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		entry Entry
		want  bool
	}{
		{entry(deviceKey+"plain", Device{Rights: exports("A=B")}), false},
		{entry(deviceKey+"joined", Device{Rights: withRule()}), true},
		{entry(deviceKey+"revoked", Device{Rights: withRule(), Revoked: now}), true},
		{entry(invitationKey+"open", Invitation{Rights: withRule()}), true},
		{entry(invitationKey+"used", Invitation{Rights: withRule(), Used: now}), false},
		{entry(invitationKey+"withdrawn", Invitation{Rights: withRule(), Withdrawn: now}), false},
		{Entry{Key: invitationKey + "deleted"}, false},
	} {
		if got := c.entry.hasRule(); got != c.want {
			t.Errorf("%s: %v", c.entry.Key, got)
		}
	}
}

// That includes the rules of a single hub that joins a cluster.
func TestRulesWaitForAllNodes(t *testing.T) {
	request := Request{Name: "plant", Rights: withRule(), Valid: time.Hour}
	single := &memory{}
	b, err := Open(single)
	if err == nil {
		_, err = b.Invite(request)
	}
	if err != nil {
		t.Fatal(err)
	}
	for former, add := range map[Store]func(*Registry) error{
		single:    func(b *Registry) error { return b.Adopt(t.Context()) },
		&memory{}: func(b *Registry) error { _, err := b.Invite(request); return err },
	} {
		older, shared := errors.New("upgrade b"), &oneNode{}
		b, err := OpenShared(SharedOptions{Shared: shared, Former: former, Changed: func(string) {}, Require: lacking(introduced.Rules, &older)})
		if err != nil {
			t.Fatal(err)
		}
		if err := add(b); !errors.Is(err, older) || len(maps.Collect(shared.entries.All(""))) > 0 {
			t.Errorf("with an older node: %v, %d entries", err, len(maps.Collect(shared.entries.All(""))))
		}
		older = nil
		if err := add(b); err != nil || len(maps.Collect(shared.entries.All(""))) == 0 {
			t.Errorf("after its upgrade: %v, %d entries", err, len(maps.Collect(shared.entries.All(""))))
		}
	}
}
