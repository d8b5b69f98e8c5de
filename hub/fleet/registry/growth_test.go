package registry

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"testing"
	"time"

	"petiole/internal/fleet/names"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

func TestJoinDoesNotCopyTheFleet(t *testing.T) {
	registries := map[string]func() *Registry{
		"single": func() *Registry { return open(t, &memory{}) },
		"cluster": func() *Registry {
			r, err := OpenShared(SharedOptions{Shared: &oneNode{}, Former: &memory{}, Changed: func(string) {}})
			if err != nil {
				t.Fatal(err)
			}
			return r
		},
	}
	for kind, newRegistry := range registries {
		few, many := bytesToJoin(t, newRegistry(), 100), bytesToJoin(t, newRegistry(), 1000)
		if many > 15*few {
			t.Errorf("%s: 100 joins allocate %d bytes, and 1,000 allocate %d", kind, few, many)
		}
	}
}

// bytesToJoin returns how many bytes the joins of n invited edges allocate.
func bytesToJoin(t *testing.T, r *Registry, n int) uint64 {
	directory := names.New("hub")
	defer directory.Close()
	r.Announce(directory)
	made, err := r.InviteMany("shop", n, func(name string) (Request, error) {
		return Request{Name: name, Rights: exports("POS=SALES"), Valid: time.Hour}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, i := range made {
		if _, err := r.Join("U"+i.Name, i.Secret.String()); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Each linked edge waits for a change of the rollout, and each push consumer for one of a device.
func TestJoinWakesNoOtherEdge(t *testing.T) {
	r := open(t, &memory{})
	secret := invited(t, r, "leeds")
	_, rollout := r.Rollout()
	changed, edited := r.Changed(), r.Edited()
	want := func(after, closed string) {
		t.Helper()
		if got := fmt.Sprint(isClosed(changed), isClosed(edited), isClosed(rollout)); got != closed {
			t.Errorf("after %s, the channels of any change, an edit and the rollout are closed: %s, want %s", after, got, closed)
		}
	}
	if _, err := r.Join("ULEEDS", secret); err != nil {
		t.Fatal(err)
	}
	want("a join", "true false false")
	if err := r.Revoke("leeds", admin.Caller{}, DeviceSignOff{}); err != nil {
		t.Fatal(err)
	}
	want("a revocation", "true true false")
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// The indexes and the claims follow each change. They must equal what a walk over all records finds.
func TestIndexesFollowRandomChanges(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	store, directory := &memory{}, names.New("hub")
	defer directory.Close()
	r := open(t, store)
	r.Announce(directory)
	for step := range 200 {
		name, key := fmt.Sprint("shop-", random.IntN(5)), fmt.Sprint("U", random.IntN(8))
		req := Request{Name: name, Rights: live(plan.Live{Down: "cmd.>", Prefix: fmt.Sprint("p", random.IntN(3))}), Valid: time.Hour}
		made, err := r.Invite(req)
		if err != nil {
			var replacement Invited
			replacement, err = r.Replace(req)
			made = []Invited{replacement}
		}
		switch choice := random.IntN(4); {
		case err != nil, choice == 0:
		case choice == 1:
			err = r.Revoke(name, admin.Caller{}, DeviceSignOff{})
		default:
			claim(t, r, key, name)
			_, err = r.Join(key, made[0].Secret.String())
		}
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		checkIndexes(t, r.state.Load())

		fresh := names.New("hub")
		open(t, store).Announce(fresh)
		if got, want := claimsOf(t, directory), claimsOf(t, fresh); !reflect.DeepEqual(got, want) {
			t.Fatalf("step %d: the claims are %v, want %v", step, got, want)
		}
		fresh.Close()
	}
}

func checkIndexes(t *testing.T, s *state) {
	t.Helper()
	want := map[string][]string{}
	add := func(index, key string, terms []string) {
		for _, term := range terms {
			want[index+term] = append(want[index+term], key)
		}
	}
	for name, d := range s.devices.all() {
		add("key ", name, d.keys())
		add("token ", name, d.tokens())
	}
	for hash, i := range s.invitations.all() {
		add("unused ", hash, i.unusedName())
	}
	got := map[string][]string{}
	for name, x := range map[string]index{"key ": s.byKey, "token ": s.byToken, "unused ": s.unused} {
		for term, keys := range x.all() {
			got[name+term] = keys
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("the indexes have %v, want %v", got, want)
	}
}

func claimsOf(t *testing.T, d *names.Directory) map[string]names.Claim {
	changes, err := d.Await(t.Context(), names.OwnClaims, names.Cursor{})
	if err != nil {
		t.Fatal(err)
	}
	return changes.Put
}

func TestRightsOfAKeyPrefix(t *testing.T) {
	r := open(t, &memory{})
	first, err := r.Invite(Request{Name: "leeds", Rights: live(plan.Live{Up: "alarm"}), Valid: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Join("UAAAA", first[0].Secret.String()); err != nil {
		t.Fatal(err)
	}
	if rights := r.RightsOf("UAA"); rights == nil || !rights.MayPublish("alarm") || r.RightsOf("UAB") != nil {
		t.Errorf("the edge has the rights %v, and another key has %v", rights, r.RightsOf("UAB"))
	}
	if err := r.Revoke("leeds", admin.Caller{}, DeviceSignOff{}); err != nil {
		t.Fatal(err)
	}
	if rights := r.RightsOf("UAA"); rights == nil || !rights.IsZero() {
		t.Errorf("the revoked edge has the rights %v", rights)
	}
}
