package tenant

import "testing"

func TestRoomByTier(t *testing.T) {
	r1, r3 := &Limits{MaxStore: 100}, &Limits{MaxStore: 50}
	for name, c := range map[string]struct {
		tiers        map[int]*Limits
		room1, room3 int
	}{
		"no tiers":                   {nil, 30, 30},
		"both tiers":                 {map[int]*Limits{1: r1, 3: r3}, 90, 30},
		"R1 pays for a missing tier": {map[int]*Limits{1: r1}, 30, 30},
	} {
		a := &Account{quota: &Quota{}}
		a.limits.Store(&Limits{MaxStore: r1.MaxStore, Tiers: c.tiers})
		a.Use(false, 3, 20)
		a.SetRemote(Usage{0: {Store: 10}, 2: {Store: 40}})
		for replicas, room := range map[int]int{1: c.room1, 3: c.room3} {
			if !a.Room(false, replicas, room) || a.Room(false, replicas, room+1) {
				t.Errorf("%s: R%d does not have room for exactly %d bytes", name, replicas, room)
			}
		}
	}
}

// The replicas on a node that is down still count.
func TestRoomWithoutOtherNodes(t *testing.T) {
	a := &Account{quota: &Quota{}}
	a.limits.Store(&Limits{MaxStore: 100})
	a.Use(false, 3, 30)
	if !a.Room(false, 3, 10) || a.Room(false, 3, 11) {
		t.Error("there is not room for exactly 10 bytes")
	}
}
