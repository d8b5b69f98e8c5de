package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"petiole/internal/base/escape"
	"petiole/internal/base/retry"
	"petiole/node/ops/storagetool"
)

// progressInterval is the least time between two updates of a [progressLine].
const progressInterval = 500 * time.Millisecond

// progressLine shows how far a long operation is, on one line that it keeps rewriting.
type progressLine struct {
	out   io.Writer
	step  string
	began time.Time // of the step
	drawn time.Time
	width int // of the text on the screen
}

// showProgress returns a line on standard error, which stays silent unless that is a terminal. Clear it before
// other output.
func showProgress(cmd *cobra.Command) *progressLine {
	if !IsTerminal(cmd.ErrOrStderr()) && os.Getenv(TerminalVariable) != "1" {
		return &progressLine{out: io.Discard}
	}
	return &progressLine{out: cmd.ErrOrStderr()}
}

// show is a [storagetool.Progress].
func (l *progressLine) show(s storagetool.Step) {
	now := time.Now()
	if s.Name != l.step {
		l.step, l.began = s.Name, now
	} else if now.Sub(l.drawn) < progressInterval {
		return
	}
	l.drawn = now
	l.draw(describeStep(s, now.Sub(l.began)))
}

func (l *progressLine) clear() {
	if l.width > 0 {
		l.draw("")
	}
}

// draw replaces the line. It needs no escape sequences, which some consoles lack.
func (l *progressLine) draw(text string) {
	fmt.Fprintf(l.out, "\r%s\r%s", strings.Repeat(" ", l.width), text)
	l.width = utf8.RuneCountInString(text)
}

// describeStep returns fewer than 80 characters, because a line that wraps cannot be replaced.
func describeStep(s storagetool.Step, took time.Duration) string {
	name := fmt.Sprintf("%.30s", escape.Line(s.Name))
	switch {
	case s.Done == 0:
		return name
	case s.Done > s.Total:
		return name + ": " + Bytes(s.Done)
	}
	left := time.Duration(float64(took) * float64(s.Total-s.Done) / float64(s.Done))
	return fmt.Sprintf("%s: %s of %s, about %v left", name, Bytes(s.Done), Bytes(s.Total), left.Round(time.Second))
}

// ShowStatus returns a function that shows one line on a terminal, in place of the previous one. Call it with ""
// before other output.
func ShowStatus(cmd *cobra.Command) func(text string) {
	line := showProgress(cmd)
	return func(text string) {
		if text != "" || line.width > 0 {
			line.draw(fmt.Sprintf("%.79s", escape.Line(text)))
		}
	}
}

// ShowWaiting shows on a terminal how long a step of the running program has taken, until stop is called.
func ShowWaiting(cmd *cobra.Command, step string) (stop func()) {
	line, began := showProgress(cmd), time.Now()
	ctx, cancel := context.WithCancel(cmd.Context())
	var drawing sync.WaitGroup
	drawing.Go(func() {
		defer line.clear()
		for retry.Sleep(ctx, time.Second) {
			line.draw(fmt.Sprintf("%s: %v so far", step, time.Since(began).Round(time.Second)))
		}
	})
	return func() {
		cancel()
		drawing.Wait()
	}
}
