package storagetool

import (
	"fmt"
	"hash/crc32"
	"time"
)

// A backup holds all files of a store directory, followed by a manifest of their lengths and
// hashes. It has one of two forms:
//
//	file       tar, compressed by zstd:  backup.json  store/meta.db  store/wal/…  …  manifest.json
//	directory  DIR/                      backup.json  store/meta.db  store/wal/…  …  manifest.json
//
// backup.json holds the format version and a checksum of it. So a program detects an unknown
// version at once, and does not mistake damage for one. A backup without manifest.json is
// incomplete.
const (
	backupFormat = 1
	headName     = "backup.json"
	manifestName = "manifest.json"
	storePrefix  = "store/"
	// maxWindow bounds the zstd window that a backup may require. Backup uses 8 MiB.
	maxWindow = 64 << 20
)

type backupHead struct {
	Petiole string `json:"petiole"` // always "store backup", which identifies the file
	Format  int    `json:"format"`
	CRC32C  string `json:"crc32c"` // checksum from the sum method; every backup format has these three fields
}

const headText = "store backup"

// sum returns the checksum of the other fields.
func (h *backupHead) sum() string {
	text := fmt.Sprintf("%s %d", h.Petiole, h.Format)
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

// Manifest says what a backup holds.
type Manifest struct {
	Format   int       `json:"format"`
	Created  time.Time `json:"created"`
	Program  string    `json:"program"`   // version of the program that made the backup
	Owner    string    `json:"owner"`     // program whose store it is: "edge" or "hub"
	StoreDir string    `json:"store_dir"` // directory of the store at the time of the backup
	Damaged  bool      `json:"damaged"`   // the store was damaged, and was copied anyway
	// Running is set if the program was running. The store was then not verified before it was copied.
	Running bool `json:"running,omitempty"`
	// Behind names the replicated streams that may lack acknowledged messages, because the running
	// node could not catch up with their leaders. "(metadata)" stands for the cluster's metadata.
	Behind []string     `json:"behind,omitempty"`
	Files  []BackupFile `json:"files"`
}

// BackupFile is one file of a store.
type BackupFile struct {
	Name   string `json:"name"` // path within the store directory, with slashes
	Size   int64  `json:"size"`
	Mode   uint32 `json:"mode"` // permission bits
	SHA256 string `json:"sha256"`
}

// Bytes returns the total size of the files.
func (m *Manifest) Bytes() (n int64) {
	for _, f := range m.Files {
		n += f.Size
	}
	return n
}
