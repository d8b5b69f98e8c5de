package cli

import (
	"testing"

	"petiole/node/ops/admin"
)

func TestBackupNamesStreamsOfOtherNodes(t *testing.T) {
	streams := []admin.Group{
		{Name: "ALL", Replicas: []admin.Replica{{Node: "a"}, {Node: "b"}}},
		{Name: "ONE", Replicas: []admin.Replica{{Node: "b"}}},
	}
	for node, want := range map[string]string{"a": "the backup lacks 1 stream of other nodes (ONE): back up each node", "b": ""} {
		if got := elsewhereText(node, streams); got != want {
			t.Errorf("node %s: got %q, want %q", node, got, want)
		}
	}
}
