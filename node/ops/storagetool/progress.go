package storagetool

import (
	"context"
	"io"
)

// Step says how far one step of a long operation is, in bytes.
type Step struct {
	Name        string // such as "verifying SALES"; it may have untrusted text
	Done, Total uint64 // Total is 0 if it is unknown
}

// Progress receives the steps of an operation, thousands of times a second. It may be nil.
type Progress func(Step)

// step begins a step, and returns the function that reports on it.
func (p Progress) step(name string) func(done, total uint64) {
	report := func(done, total uint64) {
		if p != nil {
			p(Step{name, done, total})
		}
	}
	report(0, 0)
	return report
}

// meter wraps the readers of one step.
type meter func(io.Reader) io.Reader

func unmetered(r io.Reader) io.Reader { return r }

// meter begins a step that reads total bytes. Its readers fail when ctx ends, because one file may take an hour.
func (p Progress) meter(ctx context.Context, name string, total int64) meter {
	report, done := p.step(name), uint64(0)
	return func(r io.Reader) io.Reader {
		return readerFunc(func(b []byte) (int, error) {
			if err := ctx.Err(); err != nil {
				return 0, err
			}
			n, err := r.Read(b)
			done += uint64(n)
			report(done, uint64(total))
			return n, err
		})
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }
