package files

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// dataFile identifies a public file of rows.
type dataFile struct {
	Date   string `json:"date"` // of its commit, in UTC
	Number uint64 `json:"number"`
	First  uint64 `json:"first"`
	Last   uint64 `json:"last"`
}

func (f dataFile) name() string {
	return fmt.Sprintf("%s/%010d-%d-%d.jsonl.gz", f.Date, f.Number, f.First, f.Last)
}

// eventFile identifies a public file of events. The numbers start again in an emptied directory, so only
// the time keeps a name from returning.
type eventFile struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`
}

func (f eventFile) name() string {
	return fmt.Sprintf("%010d-%s.event", f.Number, f.Time.Format("20060102T150405.000Z"))
}

func isDate(name string) bool {
	_, err := time.Parse(time.DateOnly, name)
	return err == nil
}

// listFiles returns the files of the date since and later, by ascending number.
func (d *Directory) listFiles(since string) (files []dataFile, _ error) {
	dates, err := d.list(d.public(""))
	if err != nil {
		return nil, err
	}
	for _, date := range dates {
		if date < since || !isDate(date) {
			continue
		}
		names, err := d.list(d.public(date))
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			f := dataFile{Date: date}
			_, err := fmt.Sscanf(name, "%d-%d-%d", &f.Number, &f.First, &f.Last)
			if err == nil && f.Number > 0 && f.name() == date+"/"+name {
				files = append(files, f)
			}
		}
	}
	slices.SortFunc(files, func(a, b dataFile) int { return cmp.Compare(a.Number, b.Number) })
	return files, nil
}
