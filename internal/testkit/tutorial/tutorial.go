// Package tutorial follows a page of the manual as its reader would.
//
// A fenced block of sh has one command a line, after a comment that names the machine, such as
// "# at the hub". Each command must succeed, unless it ends in a comment such as "# exits with 1".
// The reader repeats a command that only looks, or whose comment begins with "repeat". A block of
// text has lines that the commands before it must print.
//
// A block in another language is a file's content if its first comment says so, as in
// "# at the hub, save as FILE", "add to FILE" or "add to the block edges in FILE". "list" may stand for "block".
// An HTML comment such as <!-- in the shop: COMMAND --> is an event that the page only describes.
// Indented blocks are left alone.
//
// TOKEN stands for the last invitation's token, and TILL_PASSWORD for the password that was last printed for user till.
package tutorial

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"time"
)

// Packages is the directory in which the guide expects the packages.
const Packages = "/tmp/petiole"

var (
	joinToken = regexp.MustCompile(`edge join (\S+)`)
	password  = regexp.MustCompile(`(?m)^[^,]+,([\w-]+),([0-9a-f]{32})\r?$`)
	logFile   = regexp.MustCompile(` -l (\S+) &$`)
	// looks matches the commands that change nothing, and that a reader would repeat.
	looks = regexp.MustCompile(`^(petiole-)?(edge|hub) (status|why|tail|export ls|edges show|edges$)|^nats .*(kv get|sub --stream)|psql .*SELECT |^curl |# repeat`)
	exits = regexp.MustCompile(` # (?:repeat until it )?exits with (\d+).*`)
)

// otherTerminal is the file with the output of a machine's waiting commands.
const otherTerminal = `"${TMPDIR:-/tmp}/terminal"`

// Machine runs a page's commands.
type Machine struct {
	Name string
	// Run runs a script in a new shell, and returns all that it prints. An error includes that too.
	Run func(script string) (string, error)

	setup string // the cd and export lines so far
}

// Reader types the commands of one page.
type Reader struct {
	At       func(place string) *Machine // returns the machine that a block names, or nil
	Patience time.Duration               // bounds each wait
	Log      io.Writer                   // gets each command, and its output

	ctx     context.Context
	at      *Machine
	waiting *Machine // has a command in another terminal
	token   string   // of the last invitation
	line    string   // the last command
	output  string   // its output
	earlier string   // the output of its block's other commands

	passwords []string // pairs of a placeholder and its password, the newest first
}

// Follow does what the page in that file says.
func (r *Reader) Follow(ctx context.Context, file string) error {
	page, err := os.ReadFile(file)
	if err == nil {
		err = r.FollowText(ctx, string(page))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}

// FollowText does what a page, or a part of one, says.
func (r *Reader) FollowText(ctx context.Context, page string) error {
	r.ctx = ctx
	blocks, err := parse(page)
	if err != nil {
		return err
	}
	for _, b := range blocks {
		if err := r.follow(b); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) follow(b block) error {
	if b.kind == output {
		return r.expect(b.body)
	}
	m := r.At(b.place)
	switch {
	case m == nil:
		return fmt.Errorf("no machine is %q", b.place)
	case b.kind == waitingCommand:
		r.at, r.waiting = m, m
		return r.enter(b.body + " &")
	}
	return r.enterBlock(m, b.body)
}

func (r *Reader) enterBlock(m *Machine, body string) error {
	r.at, r.earlier, r.output = m, "", ""
	for line := range strings.SplitSeq(strings.ReplaceAll(body, " \\\n", " "), "\n") {
		if err := r.enter(line); err != nil {
			return err
		}
	}
	return nil
}

// enter runs a command, which must succeed.
func (r *Reader) enter(line string) (err error) {
	fmt.Fprintf(r.Log, "%s# %s\n", r.at.Name, line)
	r.line, r.earlier, r.output = line, r.earlier+r.output, ""
	script := r.script()
	switch {
	case strings.HasPrefix(line, "cd "), strings.HasPrefix(line, "export "):
		_, err = r.at.Run(script)
		r.at.setup = script + "\n"
	case strings.HasSuffix(line, "&"):
		_, err = r.at.Run("exec >>" + otherTerminal + " 2>&1\n" + script)
		if log := logFile.FindStringSubmatch(line); err == nil && log != nil { // the test types faster than a server starts
			err = r.await("its start", func() bool {
				return r.try(r.at, r.at.setup+"cat "+log[1]+" "+otherTerminal) && strings.Contains(r.output, "Server is ready")
			})
		}
	case looks.MatchString(line):
		err = r.await("success", r.look)
	default:
		r.output, err = r.at.Run(script)
	}
	fmt.Fprint(r.Log, r.output)
	if m := joinToken.FindStringSubmatch(r.output); m != nil {
		r.token = m[1]
	}
	for _, m := range password.FindAllStringSubmatch(r.output, -1) {
		r.passwords = append([]string{strings.ToUpper(m[1]) + "_PASSWORD", m[2]}, r.passwords...)
	}
	return err
}

// script returns the last command as the shell gets it.
func (r *Reader) script() string {
	line := exits.ReplaceAllString(r.line, " && exit 1 || test $$? = $1")
	line = strings.NewReplacer(r.passwords...).Replace(line)
	return r.at.setup + strings.ReplaceAll(line, "TOKEN", r.token)
}

// try runs a script, keeps its output, and reports whether it succeeded.
func (r *Reader) try(m *Machine, script string) bool {
	var err error
	r.output, err = m.Run(script)
	return err == nil
}

// look tries the last command again.
func (r *Reader) look() bool { return r.try(r.at, r.script()) }

// expect waits until the terminals show the wanted lines.
func (r *Reader) expect(want string) error {
	switch {
	case shows(r.earlier+r.output, want):
		return nil
	case looks.MatchString(r.line):
		return r.await(want, func() bool { return r.look() && shows(r.earlier+r.output, want) })
	case r.waiting != nil:
		return r.await(want, func() bool { return r.try(r.waiting, "cat "+otherTerminal) && shows(r.output, want) })
	}
	return r.missing(want)
}

func (r *Reader) await(want string, done func() bool) error {
	for began := time.Now(); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Since(began) > r.Patience || r.ctx.Err() != nil {
			return r.missing(want)
		}
	}
	return nil
}

func (r *Reader) missing(want string) error {
	return fmt.Errorf("%s# %s\n%s\nwant:\n%s", r.at.Name, r.line, r.earlier+r.output, want)
}

// shows reports whether output has the wanted lines, whole and in order. … matches any text, and
// the number of blanks does not matter.
func shows(output, want string) bool {
	var lines []string
	for line := range strings.Lines(want) {
		words := strings.Join(strings.Fields(regexp.QuoteMeta(line)), " +")
		lines = append(lines, fmt.Sprintf(`^ *%s[ \r]*$`, strings.ReplaceAll(words, "…", ".*")))
	}
	return regexp.MustCompile("(?m)" + strings.Join(lines, "(?s:.+)")).MatchString(output)
}
