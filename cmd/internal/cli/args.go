package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/node"
)

// flagSpec describes the spellings of one flag that nats-server accepts. nats-server uses Go's flag
// package, which accepts one or two dashes for every flag. Cobra accepts one dash only for single
// letters.
type flagSpec struct {
	long  string   // the flag's name in cobra
	other []string // other spellings, with one or two dashes
	value bool     // takes a value
	// remedy is set for a nats-server flag that is not supported, and says what to do instead.
	remedy string
}

// flagSpecs lists the flags of both programs, and the nats-server flags that they refuse.
var flagSpecs = []flagSpec{
	{long: "config", other: []string{"c"}, value: true},
	{long: "addr", other: []string{"a", "net"}, value: true},
	{long: "port", other: []string{"p"}, value: true},
	{long: "name", other: []string{"n", "server_name"}, value: true},
	{long: "jetstream", other: []string{"js"}},
	{long: "store_dir", other: []string{"sd"}, value: true},
	{long: "debug", other: []string{"D"}},
	{long: "trace", other: []string{"V"}},
	{long: "logtime", other: []string{"T"}},
	{long: "logtime_utc"},
	{long: "log", other: []string{"l"}, value: true},
	{long: "pid", other: []string{"P"}, value: true},
	{long: "ports_file_dir", value: true},
	{long: "log_size_limit", value: true},
	{long: "signal", other: []string{"sl"}, value: true},
	{long: "client_advertise", value: true},
	{long: "http_port", other: []string{"m"}, value: true},
	{long: "https_port", other: []string{"ms"}, value: true},
	{long: "tls"},
	{long: "tlsverify"},
	{long: "tlscert", value: true},
	{long: "tlskey", value: true},
	{long: "tlscacert", value: true},
	{long: "user", value: true},
	{long: "pass", value: true},
	{long: "auth", value: true},
	{long: "cluster", other: []string{"cluster_listen"}, value: true},
	{long: "routes", value: true},
	{long: "cluster_name", value: true},
	{long: "cluster_advertise", value: true},
	{long: "no_advertise"},
	{long: "connect_retries", value: true},
	{long: "version", other: []string{"v"}},
	{long: "help", other: []string{"h"}},
	{long: "test", other: []string{"t"}},

	{long: helpAll},
	{long: "socket", value: true},
	{long: "json"},
	{long: "check"},
	{long: "keep"},
	{long: "from", value: true},
	{long: "limit", value: true},
	{long: "group", value: true},

	{long: "profile", value: true, remedy: "leave it out"},
	{long: "syslog", other: []string{"s"}, remedy: "use --log, or let the service manager collect standard error"},
	{long: "remote_syslog", other: []string{"r"}, value: true, remedy: "use --log, or let the service manager collect standard error"},
	{long: "max_traced_msg_len", value: true, remedy: "payloads are not traced"},
	{long: "help_tls", remedy: "see `tls` in docs/reference/configuration.md"},
	{long: "trace_verbose", other: []string{"VV"}, remedy: "use -V"},
	{long: "debug_trace_verbose", other: []string{"DVV"}, remedy: "use -DV"},
}

// lookupFlag returns the spec for a flag name without dashes, or nil.
func lookupFlag(name string) *flagSpec {
	for i := range flagSpecs {
		s := &flagSpecs[i]
		if s.long == name {
			return s
		}
		if slices.Contains(s.other, name) {
			return s
		}
	}
	return nil
}

// Args rewrites a command line from nats-server's flag syntax to cobra's: every flag becomes --long
// or --long=value. Unknown flags are passed on for cobra to report. Unsupported nats-server flags
// are an error that names the flag.
func Args(args []string) ([]string, error) {
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return args, nil // leave a shell completion request unchanged, because its last flag may be incomplete
	}
	out := make([]string, 0, len(args))
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" {
			return append(out, args[i:]...), nil
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		dashes := len(arg) - len(strings.TrimLeft(arg, "-"))
		if dashes < 1 || dashes > 2 || name == "" {
			out = append(out, arg)
			continue
		}
		spec := lookupFlag(name)
		if spec == nil && dashes == 1 && !hasValue && len(name) > 1 {
			// Split combined boolean flags, such as -DV.
			if together := splitShortFlags(name); together != nil {
				out = append(out, together...)
				continue
			}
		}
		countsLines := name == "n" && slices.Contains(out, "tail") // it is not the server's name there
		switch {
		case spec == nil, countsLines:
			out = append(out, arg)
		case spec.remedy != "":
			typed, _, _ := strings.Cut(arg, "=") // show only the flag's name, because its value may be a URL with a password
			return nil, node.Exit(node.ExitUsage, fmt.Errorf("%s is not supported yet; %s", typed, spec.remedy))
		case hasValue:
			out = append(out, "--"+spec.long+"="+value)
		case spec.value && i+1 < len(args):
			i++
			out = append(out, "--"+spec.long+"="+args[i])
		default:
			out = append(out, "--"+spec.long)
		}
	}
	return out, nil
}

// splitShortFlags expands combined single-letter flags, such as "DV". It returns nil unless every
// letter is a supported flag without a value.
func splitShortFlags(letters string) []string {
	var out []string
	for _, r := range letters {
		s := lookupFlag(string(r))
		if s == nil || s.value || s.remedy != "" {
			return nil
		}
		out = append(out, "--"+s.long)
	}
	return out
}
