package registry

import (
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/node/ops/admin"
)

// commands returns the user and the command of each event.
func commands(h History) string {
	var list []string
	for _, e := range h.Events {
		list = append(list, e.By.User+" "+e.Command)
	}
	return strings.Join(list, ", ")
}

// An event exists exactly if its change does, in the order of the changes, whatever the clock does.
func TestHistory(t *testing.T) {
	store, anna, ben := &memory{}, admin.Caller{User: "anna"}, admin.Caller{User: "ben"}
	b, clock := open(t, store), time.Now()
	b.now = func() time.Time {
		clock = clock.Add(-time.Second)
		return clock
	}
	made, err := b.InviteMany("store", 400, func(name string) (Request, error) {
		return Request{By: anna, Name: name, Streams: []string{"SALES", name}, Valid: time.Hour}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	_, errJoin := b.Join("U1", made[0].Secret.String())
	_, errReplace := b.Replace(Request{By: ben, Name: "store-1", Rights: exports("A=B"), Valid: time.Hour})
	set := Update{By: ben, Pattern: "store-1*", Edit: func(t Target) (Rights, error) {
		t.Live = []plan.Live{{Up: "alarm"}}
		return t.Rights, nil
	}}
	_, errSet := b.Update(set)
	_, errUnchanged := b.Update(set)
	if err := errors.Join(errJoin, errReplace, errSet, errUnchanged, b.Revoke("store-1", anna, DeviceSignOff{}), b.Revoke("store-1", ben, DeviceSignOff{})); err != nil {
		t.Fatal(err)
	}
	store.err = errors.New("disk full")
	refused(t, b.Revoke("store-2", ben, DeviceSignOff{}), "disk full")

	all := b.History("", 0)
	if got := commands(all); got != "anna invite, ben replace, ben set, anna revoke" {
		t.Fatal(got)
	}
	if got := all.Events[1].Changes; !slices.Contains(got, "- write SALES") {
		t.Errorf("replace: %q", got)
	}
	if e := all.Events[2]; len(e.Edges) != 111 || !slices.Equal(e.Changes, []string{"+ up alarm"}) || len(e.ByEdge) != 0 {
		t.Errorf("set: %+v", e)
	}
	if h := b.History("store-2", 1); h.More || !slices.Equal(h.Events[0].Changes[1:], []string{"+ write SALES", "+ write store-2"}) {
		t.Errorf("store-2: %+v", h)
	}
	if h := b.History("store-1", 2); !h.More || commands(h) != "ben set, anna revoke" {
		t.Errorf("the last two: %+v", h)
	}
	if strings.Contains(fmt.Sprint(all), made[0].Secret.String()) {
		t.Error("the history has a secret")
	}
	store.entries = append(store.entries, Entry{historyKey + "0", []byte("damaged")})
	if h := open(t, store).History("", 0); h.Unreadable != 1 || !reflect.DeepEqual(h.Events, all.Events) {
		t.Errorf("after a restart: %s, %d unreadable", commands(h), h.Unreadable)
	}
}

func TestHistoryKeepsTheNewest(t *testing.T) {
	store := &memory{}
	b := open(t, store)
	noise := make([]string, 15000) // too much for one event, even if compressed
	for i := range noise {
		noise[i] = rand.Text()
	}
	for i := range 10 {
		if err := b.Record(Event{Command: fmt.Sprint(i), Changes: noise}); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Record(Event{Command: "huge", Edges: []string{"a", "b", "c"}, ByEdge: map[string][]string{"a": noise, "b": noise}}); err != nil {
		t.Fatal(err)
	}
	b = open(t, store)
	size := 0
	for _, e := range b.state.Load().history {
		size += len(e.Value)
	}
	h := b.History("", 0)
	if size > maxHistory || size < maxHistory*3/4 || !h.Evicted || !strings.HasSuffix(commands(h), "8,  9,  huge") {
		t.Errorf("%d bytes, evicted %v: %s", size, h.Evicted, commands(h))
	}
	if got := b.History("a", 0).Events[0].Changes; len(got) != 1 || !strings.Contains(got[0], "too many") {
		t.Errorf("the huge event has %d changes", len(got))
	}
}

// Hubs that form a cluster bring their histories, and every node reads all of them.
func TestHistoryInACluster(t *testing.T) {
	shared := &oneNode{}
	var nodes []*Registry
	for i, name := range []string{"a", "b"} {
		former := &memory{}
		alone := open(t, former)
		alone.now = func() time.Time { return time.Now().Add(time.Duration(i-2) * time.Minute) }
		invited(t, alone, name)
		node, err := OpenShared(SharedOptions{Shared: shared, Former: former, Changed: func(string) {}})
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Revoke(name, admin.Caller{User: name}, DeviceSignOff{}); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		if got := commands(node.History("", 0)); got != " invite,  invite, a revoke, b revoke" {
			t.Error(got)
		}
	}
}

func TestHistoryOfASecondInvitation(t *testing.T) {
	b := open(t, &memory{})
	for _, stream := range []string{"A", "B"} {
		if _, err := b.Invite(Request{Name: "a", Streams: []string{stream}, Valid: time.Hour}); err != nil {
			t.Fatal(err)
		}
	}
	if got := b.History("a", 1).Events[0].Changes; !strings.HasPrefix(got[0], "- invitation") || got[1] != "- write A" {
		t.Errorf("%q", got)
	}
}
