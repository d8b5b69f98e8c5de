package tracker

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/nats/access/accounts"
)

func TestBooksFollowTheirStreamToAnotherAccount(t *testing.T) {
	h := startShops(t, 1)
	h.openBooks()
	h.pass(20*time.Minute, time.Minute)
	h.drop(7)
	h.pass(time.Minute, time.Minute)
	if err := h.engine.Close(); err != nil {
		t.Fatal(err)
	}
	if names, err := catalog.MoveStreams(h.dir, accounts.Global, "SHOPS", CompletenessStream); err == nil {
		t.Fatalf("moved %v", names)
	}
	if names, err := catalog.MoveStreams(h.dir, accounts.Global, "SHOPS", ""); err != nil || slices.Contains(names, CompletenessStream) {
		t.Fatalf("moved %v: %v", names, err)
	}
	h = startHub(t, h.dir, h.now)
	for range 2 { // the second tracker reads what the first has saved
		h.openBooks()
		h.pass(time.Minute, time.Minute)
		if list := h.logs.statements(h.now, completeness.Query{}); len(list) != 1 || list[0].Account != "SHOPS" {
			t.Fatalf("%+v", list)
		}
		h.wantPeriods("complete 12:15 gap 12:21 waiting")
	}
}
