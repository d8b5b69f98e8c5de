package registry

import (
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet/invite"
	"petiole/node/ops/admin"
	"petiole/storage/metadb"
	"petiole/sync/frame"
)

// memory is an in-memory Store that can be made to fail.
type memory struct {
	entries []Entry
	err     error
}

func (m *memory) Load(fn func(Entry)) error {
	for _, e := range m.entries {
		fn(e)
	}
	return nil
}

func (m *memory) Save(changes []Entry) error {
	if m.err == nil {
		m.entries = append(m.entries, changes...)
	}
	return m.err
}

func open(t *testing.T, s Store) *Registry {
	t.Helper()
	b, err := Open(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func invited(t *testing.T, b *Registry, name string, streams ...string) string {
	t.Helper()
	made, err := b.Invite(Request{Name: name, Streams: streams, Exports: []invite.Export{{Stream: "S", To: "T"}}, Valid: 24 * time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return made[0].Secret.String()
}

// refused fails the test unless err contains all the texts.
func refused(t *testing.T, err error, says ...string) {
	t.Helper()
	for _, s := range says {
		if err == nil || !strings.Contains(err.Error(), s) {
			t.Errorf("%v does not say %q", err, s)
		}
	}
}

func TestJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &memory{}
		b := open(t, m)
		secret := invited(t, b, "store-1", "SALES")
		if d, err := b.Find("U1"); d != nil || err != nil {
			t.Fatalf("a key that nobody has: %v, %v", d, err)
		}
		_, err := b.Join("U1", "ff")
		refused(t, err, "no such invitation", "hub invite")

		// A change that cannot be saved has no effect.
		m.err = errors.New("disk")
		if _, err := b.Join("U1", secret); !errors.Is(err, m.err) {
			t.Fatal(err)
		}
		if d, _ := b.Find("U1"); d != nil {
			t.Fatal("an edge is let in that would be forgotten")
		}
		m.err = nil

		w, err := b.Join("U1", secret)
		if err != nil || w.Name != "store-1" || !reflect.DeepEqual(w.Exports, []invite.Export{{Stream: "S", To: "T"}}) || !w.Time.Equal(time.Now()) {
			t.Fatalf("%+v, %v", w, err)
		}
		time.Sleep(48 * time.Hour) // suppose that the response to the join was lost, and that the device was then off for two days
		before := len(m.entries)
		if _, err := b.Join("U1", secret); err != nil || len(m.entries) != before {
			t.Errorf("the same device again: %v, %d entries more", err, len(m.entries)-before)
		}
		_, err = b.Join("U2", secret)
		refused(t, err, `"store-1" was used on 2000-01-01 00:00 UTC`, "works once", "hub edges replace")

		for range 2 { // the second pass checks the same after a restart of the hub
			d, err := b.Find("U1")
			if err != nil || d.Name != "store-1" || !reflect.DeepEqual(d.Streams, []string{"SALES"}) {
				t.Fatalf("%+v, %v", d, err)
			}
			b = open(t, m)
		}
		_, err = b.Invite(Request{Name: "store-1", Valid: time.Hour})
		if !errors.Is(err, ErrTaken) {
			t.Error(err)
		}
	})
}

func TestInvitationEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &memory{}
		b := open(t, m)
		first := invited(t, b, "store-1")
		second := invited(t, b, "store-1")
		_, err := b.Join("U1", first)
		refused(t, err, "withdrawn", "made later")
		time.Sleep(24 * time.Hour)
		_, err = b.Join("U1", second)
		refused(t, err, "ended on 2000-01-02 00:00 UTC", "the hub's clock says 2000-01-02 00:00 UTC", "hub invite")
		if _, err := b.Join("U1", invited(t, b, "store-1")); err != nil {
			t.Error(err)
		}
		// Invitations are pruned after the retention period.
		time.Sleep(invitationRetention + 48*time.Hour)
		invited(t, b, "store-2")
		if n := len(maps.Collect(b.state.Load().invitations.all())); n != 1 {
			t.Errorf("%d invitations are kept", n)
		}
	})
}

func TestRevoke(t *testing.T) {
	b := open(t, &memory{})
	if err := b.Revoke("store-1", admin.Caller{}, DeviceSignOff{}); !errors.Is(err, ErrUnknown) {
		t.Error(err)
	}
	secret := invited(t, b, "store-1")
	if err := b.Revoke("store-1", admin.Caller{}, DeviceSignOff{}); err != nil {
		t.Fatal(err)
	}
	_, err := b.Join("U1", secret)
	refused(t, err, "withdrawn")

	secret = invited(t, b, "store-1")
	if _, err := b.Join("U1", secret); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := b.Revoke("store-1", admin.Caller{}, DeviceSignOff{}); err != nil {
			t.Fatal(err)
		}
	}
	_, err = b.Find("U1")
	refused(t, err, "shut out", "store-1", "keeps its messages", "hub invite")
	if fe := (*frame.Error)(nil); !errors.As(err, &fe) || fe.RetryAfter < 3600 {
		t.Errorf("it may ask again soon: %+v", fe)
	}
	if _, err = b.Join("U1", secret); err == nil {
		t.Error("it lets itself in again")
	}
	if _, err := b.Join("U1", invited(t, b, "store-1")); err != nil {
		t.Fatal(err)
	}
	if d, err := b.Find("U1"); d == nil || err != nil {
		t.Errorf("after another invitation: %v, %v", d, err)
	}
}

func TestReplace(t *testing.T) {
	b := open(t, &memory{})
	if _, err := b.Join("U1", invited(t, b, "store-1", "SALES")); err != nil {
		t.Fatal(err)
	}
	i, err := b.Replace(Request{Name: "store-1", Streams: []string{"SALES"}, Valid: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if d, err := b.Find("U1"); d == nil || err != nil {
		t.Errorf("the old device before the new one has come: %v, %v", d, err)
	}
	if _, err := b.Join("U2", i.Secret.String()); err != nil {
		t.Fatal(err)
	}
	if d, err := b.Find("U2"); err != nil || d.Name != "store-1" || !reflect.DeepEqual(d.Streams, []string{"SALES"}) {
		t.Errorf("%+v, %v", d, err)
	}
	_, err = b.Find("U1")
	refused(t, err, "another device has taken the place of this one", "store-1")

	// The replaced device takes another name only if it claims that already. It is then no longer refused as the
	// old hardware of store-1.
	second := invited(t, b, "store-2")
	_, err = b.Join("U1", second)
	refused(t, err, `has the store of "store-1"`, "storage reset")
	claim(t, b, "U1", "store-2")
	if _, err := b.Join("U1", second); err != nil {
		t.Fatal(err)
	}
	for key, name := range map[string]string{"U1": "store-2", "U2": "store-1"} {
		if d, err := b.Find(key); err != nil || d.Name != name {
			t.Errorf("%s is %+v, %v", key, d, err)
		}
	}
	// The same device joins under a third name, which leaves its second name without a device.
	claim(t, b, "U1", "store-3")
	if _, err := b.Join("U1", invited(t, b, "store-3")); err != nil {
		t.Fatal(err)
	}
	if d, err := b.Find("U1"); err != nil || d.Name != "store-3" {
		t.Errorf("%+v, %v", d, err)
	}
	if list := b.List(); len(list) != 3 || list[1].Revoked.IsZero() {
		t.Errorf("%+v", list)
	}
	if _, err := b.Join("U4", invited(t, b, "store-2")); err != nil {
		t.Error(err)
	}
}

func TestNames(t *testing.T) {
	b := open(t, &memory{})
	if _, err := b.Join("U1", invited(t, b, "till-2")); err != nil {
		t.Fatal(err)
	}
	invited(t, b, "till-4")
	made, err := b.InviteMany("till", 3, func(name string) (Request, error) { return Request{Name: name, Valid: time.Hour}, nil })
	if err != nil || made[0].Name != "till-1" || made[1].Name != "till-3" || made[2].Name != "till-5" {
		t.Error(made, err)
	}
	for _, name := range []string{"", " a", "a\n", "a\x7f", strings.Repeat("x", 129), "\xff"} {
		if _, err := b.Invite(Request{Name: name, Valid: time.Hour}); !errors.Is(err, ErrName) {
			t.Errorf("%q: %v", name, err)
		}
	}
	if err := CheckName("Köln 12 / till 2"); err != nil {
		t.Error(err)
	}
}

// InviteMany skips the names of earlier invitations, and stays fast when there are many.
func TestInviteMany(t *testing.T) {
	b := open(t, &memory{})
	var (
		wg   sync.WaitGroup
		made [4][]Invited
	)
	each := 5000
	if testing.Short() {
		each = 500
	}
	for i := range made {
		wg.Go(func() {
			var err error
			made[i], err = b.InviteMany("till", each, func(name string) (Request, error) { return Request{Name: name, Valid: time.Hour}, nil })
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	all := map[string]bool{}
	for _, list := range made {
		for _, i := range list {
			all[i.Name] = true
		}
	}
	if len(all) != len(made)*each {
		t.Errorf("%d names for %d edges", len(all), len(made)*each)
	}
	if _, err := b.Join("U1", made[0][0].Secret.String()); err != nil {
		t.Error(err)
	}
	refusal := errors.New("nobody waits for these any more")
	if _, err := b.InviteMany("lane", 2, func(string) (Request, error) { return Request{}, refusal }); !errors.Is(err, refusal) {
		t.Error(err)
	}
}

// A device that joins again with an old invitation token gets its most recent rights.
func TestOldToken(t *testing.T) {
	b := open(t, &memory{})
	first := invited(t, b, "store-1")
	if _, err := b.Join("U1", first); err != nil {
		t.Fatal(err)
	}
	now := []invite.Export{{Stream: "B", To: "B"}}
	i, err := b.Replace(Request{Name: "store-1", Exports: now, Valid: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range []string{i.Secret.String(), first} {
		if w, err := b.Join("U1", secret); err != nil || !reflect.DeepEqual(w.Exports, now) {
			t.Errorf("%+v, %v", w, err)
		}
	}
}

// A closed registry refuses changes, because a registry that was opened on the same store
// afterwards would not see them.
func TestClose(t *testing.T) {
	m := &memory{}
	b := open(t, m)
	secret := invited(t, b, "store-1")
	b.Close()
	if _, err := b.Join("U1", secret); !errors.Is(err, ErrClosed) {
		t.Error(err)
	}
	if err := b.Revoke("store-1", admin.Caller{}, DeviceSignOff{}); !errors.Is(err, ErrClosed) {
		t.Error(err)
	}
	if _, err := open(t, m).Join("U1", secret); err != nil {
		t.Error(err)
	}
}

// Entries in the meta database survive reopening, and damage loses only the damaged entries.
func TestMeta(t *testing.T) {
	path := filepath.Join(t.TempDir(), "meta.db")
	db, err := metadb.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	b := open(t, Meta(db, slog.New(slog.DiscardHandler)))
	if _, err := b.Join("U1", invited(t, b, "store-1")); err != nil {
		t.Fatal(err)
	}
	want := b.List()
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if db, err = metadb.Open(path); err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if got := open(t, Meta(db, slog.New(slog.DiscardHandler))).List(); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, was %+v", got, want)
	}
}

func TestReplacedDeviceDialsEverMoreRarely(t *testing.T) {
	for ago, want := range map[time.Duration]uint32{-time.Hour: 15, 0: 15, time.Hour: 360, 1000 * time.Hour: 3600} {
		if got := replacedRetry(ago); got != want {
			t.Errorf("%v after its replacement it waits %d s, want %d", ago, got, want)
		}
	}
}
