package registry

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
)

// dial reports whether the hub admits an edge that takes plans, and lets the registry save what it learns.
func dial(b *Registry, key, name string) bool {
	i, _ := b.Edges().Admit(auth.Hello{Key: key, Name: name, TakesPlans: true})
	time.Sleep(helloDelay)
	synctest.Wait()
	return i != nil
}

// upgraded returns the registry of an earlier release, in which the device U1 is york.
func upgraded(t *testing.T) *Registry {
	return open(t, &memory{entries: []Entry{entry(deviceKey+"york", Device{Name: "york", Key: "U1"})}})
}

func wantStrays(t *testing.T, b *Registry, want int) {
	t.Helper()
	if got, _ := open(t, b.store).Strays(); len(got) != want {
		t.Fatalf("got the strays %+v, want %d", got, want)
	}
}

func TestNamesAreEnforcedAfterOneAgreement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := upgraded(t)
		if !dial(b, "U1", "other") || !dial(b, "U1", "york") {
			t.Fatal("a link of the earlier release is refused")
		}
		b = open(t, b.store)
		if dial(b, "U1", "other") {
			t.Fatal("another name is admitted")
		}
		if i, err := b.Edges().Admit(auth.Hello{Key: "U1", Name: "own"}); i == nil {
			t.Fatalf("an edge without plans: %v", err)
		}
		time.Sleep(conflictAfter)
		wantStrays(t, b, 0) // one hello may be part of a rename
		dial(b, "U1", "other")
		time.Sleep(strayLasts - time.Second)
		wantStrays(t, b, 1)
		time.Sleep(time.Second)
		wantStrays(t, b, 0)
	})
}

// claim records that a device has been refused for dialing under a name, which it may then take.
func claim(t *testing.T, r *Registry, key, name string) {
	t.Helper()
	m := Stray{Code: health.NameConflict, Key: key, Name: name}
	if err := r.change(func(s *state, now time.Time) ([]Entry, error) { return s.seeStray(m, now), nil }); err != nil {
		t.Fatal(err)
	}
}

func TestRenamedDeviceIsNoCopyAtFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := open(t, &memory{entries: []Entry{entry(deviceKey+"york", Device{Name: "york", Key: "U1"}), entry(deviceKey+"ely", Device{Name: "ely", Key: "U2"})}})
		claim(t, b, "U1", "ely")
		token, err := b.Replace(Request{Name: "ely", Valid: time.Hour})
		if err == nil {
			_, err = b.Join("U1", token.Secret.String())
		}
		if err != nil {
			t.Fatal(err)
		}
		for want := range 2 {
			if err := b.NoteStray(Stray{Code: health.StoreCopied, Key: "U1", Name: "ely"}); err != nil {
				t.Fatal(err)
			}
			wantStrays(t, b, want)
			time.Sleep(conflictAfter)
		}
	})
}

func TestCollectionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := upgraded(t)
		ok := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		p := plan.Plan{Exports: []plan.Export{{Stream: "S", To: "S"}, {Stream: "KV_a", To: "KV_a"}}, Manage: true}
		token, err := b.Replace(Request{Name: "york", Plan: p, Valid: 3 * collectFor})
		ok(token, err)
		ok(b.Collect(CollectRequest{Edge: "york"}, admin.Caller{}))
		time.Sleep(2 * collectFor)
		ok(b.Join("U2", token.Secret.String()))
		time.Sleep(collectFor - time.Second)
		if i, err := b.Edges().Find("U1"); err != nil || len(i.Plan.Exports) != 1 || i.Plan.Manage || i.Rights.Manage {
			t.Fatalf("the old computer gets %+v, %v", i, err)
		}
		time.Sleep(time.Second)
		_, err = b.Find("U1")
		refused(t, err, "hub edges collect")
		_, err = b.Collect(CollectRequest{Edge: "york"}, admin.Caller{})
		refused(t, err, "has no old computer")

		ok(b.Collect(CollectRequest{Edge: "U1"}, admin.Caller{}))
		ok(b.Find("U1"))
		for _, key := range []string{"U1", "U2"} {
			ok(nil, b.Revoke("york", admin.Caller{}, DeviceSignOff{}))
			if dial(b, key, "york") {
				t.Fatalf("%s outlasts a revocation", key)
			}
			ok(b.Collect(CollectRequest{Edge: "york"}, admin.Caller{}))
			ok(b.Find("U2"))
		}
	})
}
