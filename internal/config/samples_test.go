package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestSampleFiles loads the configurations that are shipped as examples.
func TestSampleFiles(t *testing.T) {
	dir := filepath.Join("..", "..", "configs")
	edge, err := Load(filepath.Join(dir, "edge.conf"), Edge)
	if err != nil {
		t.Fatal(err)
	}
	want := []Export{{Subjects: []string{"plant.>", "stock.*.count"}, To: "PLANT_7_READINGS"}, {Stream: "SALES", To: "SALES"}}
	if !edge.JetStream.Enabled || edge.Uplink == nil || !reflect.DeepEqual(edge.Exports, want) {
		t.Errorf("edge.conf: %+v", edge)
	}
	hub, err := Load(filepath.Join(dir, "hub.conf"), Hub)
	if err != nil {
		t.Fatal(err)
	}
	if !hub.JetStream.Enabled || hub.Edges == nil || len(hub.Edges.Users) != 1 {
		t.Errorf("hub.conf: %+v", hub)
	}
	for i, name := range []string{"a", "b", "c"} {
		node, err := Load(filepath.Join(dir, "cluster", name+".conf"), Hub)
		if err != nil {
			t.Fatal(err)
		}
		if c := node.Cluster; node.ServerName != c.Nodes[i] || c.Addr() != c.Routes[i].Addr || node.Edges == nil || len(node.Warnings) > 0 {
			t.Errorf("cluster/%s.conf: %+v, warnings %v", name, c, node.Warnings)
		}
	}
	// The sample files for the hub and for the edge must work together on one machine without
	// changes.
	if hub.Port == edge.Port || hub.Edges.Users[0].User != edge.Uplink.User || hub.Edges.Users[0].Password != edge.Uplink.Password {
		t.Error("the samples do not fit together")
	}
}

// A login with the whole JetStream API could purge an edge's backlog.
func TestSampleLoginsCannotPurge(t *testing.T) {
	for _, name := range []string{"edge.conf", "hub.conf", "fleet.conf"} {
		text, err := os.ReadFile(filepath.Join("..", "..", "configs", name))
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), "$JS.API.>") {
			t.Errorf("%s permits $JS.API.>", name)
		}
	}
}
