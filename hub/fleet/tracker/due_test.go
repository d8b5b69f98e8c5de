package tracker

import (
	"reflect"
	"slices"
	"testing"

	"petiole/internal/fleet"
)

// A restart of the hub loses a change that causes no write. So each new field needs a decision.
func TestPlainFieldsAreVital(t *testing.T) {
	exempt := []string{
		"ID", "Account", // they identify the record
		"Address", "RTT", "TransportReason", "Obstacle", "Clock", "Zone", "Pattern", // they go with the next write
		"Moved", "Stranger", "BadLogin", "Orphaned", "Advice", "Act", "Shared", "Rank", "Collects", // derived for each report
		"Confirmed", "FailingCopy", // they change with Upgrade, or with the conditions
		"Unheard",                    // it changes with Seen
		"BytesSent", "BytesReceived", // only an edge has them
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[fleet.Edge]()) {
		var had, is fleet.Edge
		switch v := reflect.ValueOf(&is).Elem().FieldByIndex(f.Index); {
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.Kind() == reflect.String:
			v.SetString("x")
		case v.CanInt():
			v.SetInt(1)
		case v.CanUint():
			v.SetUint(1)
		default:
			continue
		}
		if vital := vitalsOf(&is) != vitalsOf(&had); vital == slices.Contains(exempt, f.Name) {
			t.Errorf("Edge.%s must be either in vitals or exempt here", f.Name)
		}
	}
}
