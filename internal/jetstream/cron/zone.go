package cron

import (
	"sync"
	"time"
	_ "time/tzdata" // for machines without files of time zones; the data takes memory only when it is read
)

const (
	// maxZones limits the cache, because clients can spell one zone's path in many ways.
	maxZones = 128
	// maxZoneName is twice the length of the longest name in the time zone database.
	maxZoneName = 64
)

var zones struct {
	sync.Mutex
	byName map[string]*time.Location
}

// Zone returns the time zone with a name such as "Europe/Berlin", and reports whether it exists. The
// machine's own files come first, so two machines may disagree.
func Zone(name string) (*time.Location, bool) {
	if name == "" || len(name) > maxZoneName {
		return nil, false
	}
	zones.Lock()
	defer zones.Unlock()
	if zone := zones.byName[name]; zone != nil {
		return zone, true
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil, false
	}
	if zones.byName == nil || len(zones.byName) == maxZones {
		zones.byName = map[string]*time.Location{}
	}
	zones.byName[name] = zone
	return zone, true
}
