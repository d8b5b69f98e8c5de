package storagetool

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Names of files in the store of a cluster node. The hub's replication code defines their contents.
const (
	clusterDir = "cluster"
	// archiveDir has log entries for other nodes. A restored node has no use for them.
	archiveDir = clusterDir + "/archive"
	// stateFile appears once the node has founded or joined a cluster.
	stateFile = "state"
	// restoredMark is an empty file that Restore creates. It makes the next start treat all of the
	// node's replicas as lost.
	restoredMark = clusterDir + "/restored"
)

// ClusterDir returns the directory in which a cluster node keeps its identity and the log of its
// replicas.
func ClusterDir(store string) string { return filepath.Join(store, clusterDir) }

// IsNodeStore reports whether a store belongs to a node that has joined a cluster. It returns false
// for a hub that tried to join but never did, because that hub may still run alone.
func IsNodeStore(store string) bool {
	_, err := os.Stat(filepath.Join(ClusterDir(store), stateFile))
	return err == nil
}

// markRestored marks an unpacked backup so that its replicas do not vote in Raft elections. They
// have forgotten the votes and acknowledgements given since the backup was made, and could help
// elect a leader that lacks messages.
func markRestored(w *dirWriter) error {
	if _, err := os.Stat(ClusterDir(w.root)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err := w.add(restoredMark, 0, 0o600, time.Time{}, strings.NewReader(""))
	if errors.Is(err, fs.ErrExist) { // the store had been restored before, so its backup has the file already
		return nil
	}
	return err
}
