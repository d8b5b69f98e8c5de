package tutorial

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// block is a part of a page that the reader acts on.
type block struct {
	kind  blockKind
	place string // names the machine, such as "at the hub"
	body  string
}

type blockKind int

const (
	commands blockKind = iota
	waitingCommand
	output
)

var (
	pageBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)\n```$|^<!-- ((?:at|in|on) [^:\n]+): ([^\n]*) -->$")
	// heading matches the comment in a block's first line.
	heading = regexp.MustCompile(`^(?:#|--|//) ((?:at|in|on) [^,\n]+)(?:, ([^\n]+))?\n`)
	edit    = regexp.MustCompile(`^(?:(save as)|(add to)|add to the (?:block|list) (\w+) in) (\S+)$`)
)

// parse returns the blocks of a page. It turns each edit of a file into a command.
func parse(page string) (blocks []block, err error) {
	for _, m := range pageBlock.FindAllStringSubmatch(page, -1) {
		language, body := m[1], m[2]
		var place, manner string
		if h := heading.FindStringSubmatch(body); h != nil && language != "text" {
			place, manner, body = h[1], h[2], body[len(h[0]):]
		}
		switch {
		case m[3] != "":
			blocks = append(blocks, block{commands, m[3], m[4]})
		case language == "text":
			blocks = append(blocks, block{output, "", body})
		case language == "sh" && manner == "":
			blocks = append(blocks, block{commands, place, body})
		case language == "sh" && manner == "in another terminal":
			blocks = append(blocks, block{waitingCommand, place, body})
		case edit.MatchString(manner):
			blocks = append(blocks, block{commands, place, editCommand(edit.FindStringSubmatch(manner), body)})
		case language == "" || place != "":
			return nil, fmt.Errorf("a block needs a language, and then either no place or a known action: %.80q", m[0])
		}
	}
	if len(blocks) == 0 {
		return nil, errors.New("the page has no commands")
	}
	return blocks, nil
}

// editCommand returns one line of shell that makes the edit.
func editCommand(m []string, text string) string {
	write := "printf %b '" + strings.NewReplacer(`\`, `\\`, "\n", `\n`, "'", `'\''`).Replace(text+"\n") + "'"
	switch file := m[4]; {
	case m[1] != "":
		return write + " >" + file
	case m[2] != "":
		return write + " >>" + file
	default:
		opening := "^ *" + m[3] + ":* [[{]$"
		return fmt.Sprintf("grep -q '%s' %s && %s | sed -i '/%[1]s/r /dev/stdin' %[2]s", opening, file, write)
	}
}
