package files

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"petiole/hub/sinks/sink"
	"petiole/internal/base/lazyregexp"
)

// The suffixes of a token's files.
const (
	headSuffix     = ".head"
	positionSuffix = ".pos"
	rowsSuffix     = ".part"
	eventsSuffix   = ".note"
	periodsSuffix  = ".periods"
)

const (
	formatVersion = 1
	maxRecord     = 16 << 20 // bytes
	headAttempts  = 5
	headText      = "The name of this file says which position holds.\n" // some tools drop empty files
	refill        = "move everything away (" + privateDir + " too) to refill from the stream"
	startOver     = "put back the newest " + privateDir + ", or " + refill
)

// record is the content of a position's file: a line of JSON, and a line with its checksum.
type record struct {
	Version int `json:"version"`
	sink.Position
	File    dataFile  `json:"file,omitzero"`    // the newest
	Missing uint64    `json:"missing,omitzero"` // the number of the last file that an event has reported missing
	Events  eventFile `json:"events,omitzero"`  // the newest
	History history   `json:"history"`
}

func checksum(line []byte) string { return fmt.Sprintf("%08x\n", crc32.ChecksumIEEE(line)) }

func (r record) encode(w io.Writer) error {
	r.Version = formatVersion
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(w, "%s\n%s", line, checksum(line))
	return err
}

// newToken returns a token that sorts by its counter of commits.
func newToken(counter uint64) string { return fmt.Sprintf("%012d-%s", counter, rand.Text()) }

var anyToken = lazyregexp.New(`(\d{12})-[A-Z2-7]{26,}`)

// counterOf returns the counter of a token, or of the name of one of its files.
func counterOf(name string) (_ uint64, ok bool) {
	digits, _, _ := strings.Cut(name, "-")
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil
}

// readHead returns the current record. Its token is empty if the directory has no position.
func (d *Directory) readHead() (r record, err error) {
	info, err := d.disk.Stat(d.public(""))
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return r, fmt.Errorf("there is no directory %s; create it, or mount its file system", d.options.Directory)
	} else if err != nil {
		return r, err
	}
	d.mode = info.Mode()
	for range headAttempts { // another writer may commit between the listing and the read
		r, err = d.findHead()
		if !errors.Is(err, fs.ErrNotExist) {
			return r, err
		}
	}
	return r, fmt.Errorf("the position in %s is incomplete; %s", d.private(""), startOver)
}

// findHead fails with [fs.ErrNotExist] if it finds only a part of a position.
func (d *Directory) findHead() (r record, _ error) {
	names, err := d.list(d.private(""))
	if err != nil {
		return r, err
	}
	used := false
	for _, name := range names {
		_, ours := counterOf(name)
		used = used || ours
		if ours && strings.HasSuffix(name, headSuffix) {
			r.Token = strings.TrimSuffix(name, headSuffix) // the last wins: a copy may have kept older heads
		}
	}
	if r.Token == "" && used {
		return r, fs.ErrNotExist
	}
	if commits, _ := counterOf(r.Token); commits == 0 {
		return r, nil
	}
	return d.readRecord(r.Token)
}

func (d *Directory) readRecord(token string) (r record, _ error) {
	name := d.private(token + positionSuffix)
	f, err := d.disk.Open(name, false)
	if err != nil {
		return r, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.NewSectionReader(f, 0, maxRecord))
	if err != nil {
		return r, err
	}
	line, sum, _ := bytes.Cut(content, []byte("\n"))
	err = json.Unmarshal(line, &r)
	intact := string(sum) == checksum(line)
	if intact && r.Version > formatVersion {
		return record{}, fmt.Errorf("a newer hub wrote the position %s; upgrade this one", name)
	}
	readable := intact && err == nil
	badDate := r.File.Number > 0 && !isDate(r.File.Date)
	if !readable || r.Token != token || badDate {
		return record{}, fmt.Errorf("the position %s is damaged; %s", name, startOver)
	}
	return r, nil
}

// createHead creates the first head under a lock. An exclusive create would not do: a slow writer
// could create that name again after the first commit has renamed it.
func (d *Directory) createHead() (r record, _ error) {
	if err := d.checkNoLaterFiles(r); err != nil {
		return r, err
	}
	if err := d.mkdir(d.private("")); err != nil {
		return r, err
	}
	lock, err := d.disk.Lock(d.private("lock"))
	if err != nil {
		return r, err
	}
	defer lock.Close()
	d.inheritMode(d.private("lock"), fileBits)
	r, err = d.readHead()
	if err != nil || r.Token != "" {
		return r, err
	}
	r.Token = newToken(0)
	return r, d.write(d.private(r.Token+headSuffix), func(w io.Writer) error {
		_, err := io.WriteString(w, headText)
		return err
	})
}

// findMissing returns an event if the newest file is gone, unless one has said so. Older files may go.
func (d *Directory) findMissing() []sink.Event {
	f := d.head.File
	if f.Number == d.head.Missing || !d.gone(d.public(f.name())) {
		return nil
	}
	text := "the newest file, " + f.name() + ", is missing: the files were restored without " + privateDir + ", or removed; " +
		"put back those that are gone, or " + refill
	return []sink.Event{{Kind: sink.Missing, Last: f.Last, Text: text}}
}

// checkNoLaterFiles refuses files that the position does not cover. The sink would double their rows.
func (d *Directory) checkNoLaterFiles(head record) error {
	files, err := d.listFiles(head.File.Date)
	if err != nil || len(files) == 0 {
		return err
	}
	newest := files[len(files)-1]
	if newest.Number <= head.File.Number {
		return nil
	}
	switch now, err := d.readHead(); {
	case err != nil:
		return err
	case now.Token != head.Token:
		return sink.ErrConflict
	}
	remedy := startOver
	if head.Stream != "" {
		remedy = fmt.Sprintf("move the files with numbers above %d away, and the sink writes their rows again if the stream has them; or %s", head.File.Number, startOver)
	}
	return fmt.Errorf("the directory has files but no position for them, such as %s, and a refill would double their rows; %s", newest.name(), remedy)
}
