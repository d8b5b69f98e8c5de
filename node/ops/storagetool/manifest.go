package storagetool

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// A backup is compressed and untrusted. These limits bound the memory of a restore, whatever the
// backup claims.
const (
	maxHead      = 64 << 10  // bytes of backup.json
	maxManifest  = 256 << 20 // bytes of manifest.json, which is never in memory as a whole
	maxEntry     = 32 << 10  // bytes of one file's entry in the manifest
	maxFields    = 4 << 20   // bytes of the manifest's other fields
	maxFiles     = 1 << 20
	maxName      = 4096
	namesPerFile = 128 // bytes of names, with those of the directories, on average
)

// fileBudget counts the files of a backup.
type fileBudget struct{ files, names int }

func (b *fileBudget) add(name string) error {
	b.files, b.names = b.files+1, b.names+len(name)*(1+strings.Count(name, "/"))
	switch {
	case len(name) > maxName:
		return fmt.Errorf("the name %.80q… has more than %d bytes", name, maxName)
	case b.files > maxFiles:
		return fmt.Errorf("it holds more than %d files", maxFiles)
	case b.names > maxFiles*namesPerFile:
		return fmt.Errorf("the names of its files and directories exceed %d MiB", maxFiles*namesPerFile>>20)
	}
	return nil
}

// checkLimits returns an error if a restore would refuse the backup for its files.
func (m *Manifest) checkLimits() error {
	var budget fileBudget
	for _, f := range m.Files {
		if err := budget.add(f.Name); err != nil {
			return fmt.Errorf("the backup could not be restored: %w", err)
		}
	}
	return nil
}

// fileSet has the files that a restore has read. It keeps only digests, so that maxFiles take 50 MiB
// whatever their names are.
type fileSet struct {
	digests map[[16]byte]uint64 // of size and SHA-256, by the digest of the name
	summed  bool                // the files' SHA-256 are known
}

func (s *fileSet) key(name string) [16]byte {
	sum := sha256.Sum256([]byte(name))
	return [16]byte(sum[:])
}

func (s *fileSet) digest(f BackupFile) uint64 {
	if !s.summed {
		return uint64(f.Size)
	}
	sum := sha256.Sum256(binary.AppendVarint([]byte(f.SHA256), f.Size))
	return binary.BigEndian.Uint64(sum[:])
}

func (s *fileSet) has(name string) bool {
	_, ok := s.digests[s.key(name)]
	return ok
}

// add adds a file. Either all files have their SHA-256, or none.
func (s *fileSet) add(f BackupFile) {
	s.summed = f.SHA256 != ""
	s.digests[s.key(f.Name)] = s.digest(f)
}

// take removes a file, and reports whether it was as f says.
func (s *fileSet) take(f BackupFile) bool {
	key := s.key(f.Name)
	digest, ok := s.digests[key]
	delete(s.digests, key)
	return ok && digest == s.digest(f)
}

// rationed is a reader that fails when it has yielded left bytes. Its user sets left for each value.
type rationed struct {
	r    io.Reader
	left int
}

func (r *rationed) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, errors.New("a value is too long")
	}
	n, err := r.r.Read(p[:min(len(p), r.left, maxEntry/2)])
	r.left -= n
	return n, err
}

// readManifest reads a manifest, and compares each entry at once with the files that were found. It
// removes those from found.
func readManifest(data io.Reader, found *fileSet) (*Restored, error) {
	in := &rationed{r: data, left: maxFields}
	d, fields, m, held := json.NewDecoder(in), map[string]json.RawMessage{}, &Restored{}, len(found.digests)
	expect := func(want json.Delim) error {
		t, err := d.Token()
		if err == nil && t != want {
			err = fmt.Errorf("%v is missing", want)
		}
		return err
	}
	readFiles := func() error {
		defer func(left int) { in.left = left }(in.left)
		err := expect('[')
		for in.left = maxEntry; err == nil && d.More(); in.left = maxEntry {
			var f BackupFile
			if err := d.Decode(&f); err != nil {
				return err
			}
			if len(f.SHA256) != 64 || !found.take(f) {
				return &mismatchError{f.Name}
			}
			m.FileCount, m.FileBytes = m.FileCount+1, m.FileBytes+f.Size
		}
		if err != nil {
			return err
		}
		return expect(']')
	}
	err := expect('{')
	for err == nil && d.More() {
		var key json.Token
		if key, err = d.Token(); err != nil {
			break
		}
		name, _ := key.(string)
		in.left -= 256 // a key needs more memory than its bytes
		if strings.EqualFold(name, "files") {
			err = readFiles()
			continue
		}
		var value json.RawMessage
		err = d.Decode(&value)
		fields[name] = value
	}
	if err == nil {
		err = expect('}')
	}
	if err == nil {
		b, marshalErr := json.Marshal(fields)
		err = cmp.Or(marshalErr, json.Unmarshal(b, &m.Manifest))
	}
	switch mismatch, _ := errors.AsType[*mismatchError](err); {
	case mismatch != nil:
		return nil, mismatch
	case early(err):
		return nil, errEarly
	case err != nil:
		return nil, fmt.Errorf("its manifest makes no sense: %.200s", err.Error())
	case m.Format != backupFormat:
		return nil, fmt.Errorf("its manifest is of format %d", m.Format)
	case m.FileCount != held:
		return nil, fmt.Errorf("it holds %d files, its manifest names %d", held, m.FileCount)
	}
	return m, nil
}

type mismatchError struct{ name string }

func (e *mismatchError) Error() string {
	return fmt.Sprintf("%.200q is not what its manifest says", e.name)
}
