package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// siteSearch compares a pair of nats-servers, a leaf and its hub, with the pairs that have Petiole at
// one end.
type siteSearch struct {
	edge, hub, natsServer string
	work                  string
	report                io.Writer
	trace                 bool
}

// siteDifference is the first step at which a pair with Petiole differs.
type siteDifference struct {
	step           int
	petioleAt      string
	petiole, wants string
}

func (d *siteDifference) String() string {
	indent := func(s string) string { return strings.ReplaceAll(s, "\n", "\n               ") }
	return fmt.Sprintf("with Petiole as the %s\n  Petiole:     %s\n  nats-server: %s", d.petioleAt, indent(d.petiole), indent(d.wants))
}

// meant reports whether the difference is one that README.md lists. It changes no state, so the
// history goes on.
func (d *siteDifference) meant(st step) bool {
	subj, _ := st.args["subject"].(string)
	switch {
	case st.verb != "pair-pub":
		return false
	case strings.HasPrefix(subj, d.petioleAt+".service."):
		return st.args["account"] == "B" && st.args["at"] != d.petioleAt && d.groupBesideTheService(st.args["ask"] == true)
	default:
		return d.petioleAt == atLeaf && strings.HasPrefix(subj, "leaf.event.") && d.groupBehindTheImport()
	}
}

// groupBesideTheService reports whether a group of account B has the request, and the lines are equal
// apart from one for each group of account A, and that account's one response.
func (d *siteDifference) groupBesideTheService(asked bool) bool {
	if !strings.Contains(d.wants, "group B") || strings.Contains(d.wants, "group A") || !strings.Contains(d.petiole, "group A") {
		return false
	}
	lines := strings.Split(d.wants, "\n")
	for _, line := range slices.Compact(strings.Split(d.petiole, "\n")) {
		if strings.HasPrefix(line, "group A") {
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	wants := strings.Join(lines, "\n")
	return d.petiole == wants || asked && d.petiole == "caller: response\n"+wants
}

// groupBehindTheImport reports whether the lines are equal, apart from one for each group of account B.
// The hub gives the group's copy to its plain subscribers too.
func (d *siteDifference) groupBehindTheImport() bool {
	wants, seen := slices.Collect(strings.Lines(d.wants+"\n")), map[string]bool{}
	grouped := false // the lines are sorted, so groups precede subscribers
	rest := slices.DeleteFunc(slices.Collect(strings.Lines(d.petiole+"\n")), func(line string) bool {
		extra := (strings.HasPrefix(line, "group B") || grouped && strings.HasPrefix(line, "sub ")) && !seen[line] && !slices.Contains(wants, line)
		seen[line], grouped = true, grouped || extra
		return extra
	})
	return strings.TrimSpace(strings.Join(rest, "")) == d.wants
}

// The pauses of a site while it searches, and while it confirms.
const (
	briskRest   = 10 * time.Millisecond
	carefulRest = 250 * time.Millisecond
)

// observe runs the steps on new servers, and returns what the clients got at each.
func (s *siteSearch) observe(hub, leaf string, steps []step, rest time.Duration) (results []string, err error) {
	dir, err := os.MkdirTemp(s.work, "site-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	site, err := startSite(hub, leaf, dir, rest)
	if err != nil {
		return nil, err
	}
	defer site.close()
	for i, st := range steps {
		heard, err := site.do(st, i)
		if err != nil {
			return nil, fmt.Errorf("step %d, %s: %w\nhub (%s): %s\nleaf (%s): %s", i, st, err, hub, site.ends[atHub].proc.Log(3), leaf, site.ends[atLeaf].proc.Log(3))
		}
		results = append(results, heard)
	}
	return results, nil
}

// compare returns the first difference, or nil.
func (s *siteSearch) compare(steps []step, rest time.Duration) (*siteDifference, error) {
	pairs := [][2]string{{s.hub, s.natsServer}, {s.natsServer, s.edge}, {s.natsServer, s.natsServer}} // in the order of ends
	results, errs := make([][]string, len(pairs)), make([]error, len(pairs))
	var wg sync.WaitGroup
	for i, p := range pairs {
		wg.Go(func() { results[i], errs[i] = s.observe(p[0], p[1], steps, rest) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	for n, wants := range results[len(ends)] {
		if s.trace {
			fmt.Fprintf(s.report, "%s\n  %s\n", steps[n], strings.ReplaceAll(wants, "\n", "\n  "))
		}
		for i, at := range ends {
			if d := (&siteDifference{n, at, results[i][n], wants}); d.petiole != d.wants && !d.meant(steps[n]) {
				return d, nil
			}
		}
	}
	return nil, nil
}

// confirm runs the steps briskly, and again with more time if they differ or fail.
func (s *siteSearch) confirm(steps []step) (*siteDifference, error) {
	d, err := s.compare(steps, briskRest)
	if d != nil || err != nil {
		return s.compare(steps, carefulRest)
	}
	return nil, nil
}

// shrink omits steps while the last one still differs, for no longer than shrinkTime.
func (s *siteSearch) shrink(steps []step, d *siteDifference) ([]step, *siteDifference) {
	steps = steps[:d.step+1]
	end := time.Now().Add(shrinkTime)
	for size := len(steps) / 2; size > 0; size /= 2 {
		for i := len(steps) - 1 - size; i >= 0 && time.Now().Before(end); i -= size {
			shorter := slices.Delete(slices.Clone(steps), i, i+size)
			if again, err := s.compare(shorter, briskRest); err == nil && again != nil && again.step == len(shorter)-1 {
				steps, d = shorter, again
			}
		}
	}
	return steps, d
}

// run tries the seeds that o names, and returns how many differ.
func (s *siteSearch) run(ctx context.Context, o *search) (found int, err error) {
	end := time.Now().Add(o.limit)
	for seed, ok := o.next(ctx, end); ok; seed, ok = o.next(ctx, end) {
		steps := drawSite(seed, o.steps)
		d, err := s.confirm(steps)
		if err != nil {
			return found, fmt.Errorf("seed %d: %w", seed, err)
		}
		if d != nil {
			found++
			steps, d = s.shrink(steps, d)
			fmt.Fprintf(s.report, "# seed %d\n%s# %s\n\n", seed, printCase(steps), comment(d.String()))
		}
	}
	fmt.Fprintf(s.report, "%d seeds; differences: %d\n", o.begun, found)
	return found, nil
}

// runFile runs a case, and reports whether it differs.
func (s *siteSearch) runFile(path string) (differs bool, err error) {
	steps, err := readCase(path)
	if err != nil {
		return false, err
	}
	d, err := s.confirm(steps)
	if d != nil {
		fmt.Fprintf(s.report, "%s: %s\n  %s\n", path, steps[d.step], d)
	}
	return d != nil, err
}
