package sheet

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
)

const (
	maxFile = 128 << 20 // bytes; a file is read into memory
	maxRow  = 1 << 20   // bytes; the cells of a row can take 40 times as much
)

var (
	errLargeFile = fmt.Errorf("the file has more than %d MiB; split it", maxFile>>20)
	errLongRow   = fmt.Errorf("a row has more than %d MiB; check that the file is CSV, with at most %d columns and no unclosed double quote", maxRow>>20, maxColumns)
)

// readAll stops as soon as the file or one of its lines is too long.
func readAll(in io.Reader) ([]byte, error) {
	if f, ok := in.(fs.File); ok {
		if info, err := f.Stat(); err == nil && info.Size() > maxFile {
			return nil, errLargeFile
		}
	}
	var chunks [][]byte
	for size, line := 0, 0; ; {
		chunk := make([]byte, 32<<10)
		n, err := io.ReadFull(in, chunk)
		chunks, size, line = append(chunks, chunk[:n]), size+n, line+n
		if end := bytes.LastIndexAny(chunk[:n], "\r\n"); end >= 0 {
			line = n - end - 1
		}
		switch {
		case size > maxFile:
			return nil, errLargeFile
		case line > maxRow:
			return nil, errLongRow
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return slices.Concat(chunks...), nil
		case err != nil:
			return nil, err
		}
	}
}

// rowReader fails with errLongRow. Quoted cells can spread a row over many short lines.
type rowReader struct {
	*csv.Reader
	input *io.LimitedReader
}

func (s *Sheet) reader(separator rune) rowReader {
	input := &io.LimitedReader{R: strings.NewReader(s.text)}
	r := csv.NewReader(input)
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return rowReader{r, input}
}

func (r rowReader) Read() ([]string, error) {
	const readAhead = 8 << 10
	r.input.N = maxRow + readAhead
	cells, err := r.Reader.Read()
	if r.input.N == 0 {
		return nil, errLongRow
	}
	return cells, err
}

// checkLengths makes sure that no long row ends [Sheet.records] early.
func (s *Sheet) checkLengths() error {
	r := s.reader(s.separator)
	r.LazyQuotes, r.ReuseRecord = true, true
	for {
		if _, err := r.Read(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}
