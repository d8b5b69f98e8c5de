package config

import (
	"fmt"
	"strings"

	"petiole/internal/config/input"
)

// aclPlaces says where a planned user's permissions have what the words of mosquitto's ACL file allow.
var aclPlaces = map[string]string{
	"read":      "in `subscribe`",
	"write":     "in `publish`",
	"readwrite": "in both `publish` and `subscribe`",
	"deny":      "in the lists `deny` of `publish` and `subscribe`",
}

// warnPastedACL warns if a permission's subject is written as in mosquitto's ACL file. typed still has {user}.
// It reports whether it has warned.
func (d *decoder) warnPastedACL(v value, typed string) bool {
	var found []string
	var place, clientIDs string
	filter, isTopic := input.CutTopic(typed)
	if rest, ok := strings.CutPrefix(typed, "pattern "); ok && strings.Contains(rest, "%") {
		filter, isTopic = rest, true
	}
	word, rest, hasBlank := strings.Cut(strings.TrimLeft(filter, " "), " ")
	if isTopic && hasBlank && aclPlaces[word] != "" {
		found = append(found, "`"+word+"`")
		filter, place = strings.TrimLeft(rest, " "), " "+aclPlaces[word]
	}
	if strings.Contains(filter, "%u") {
		found = append(found, "%u")
	}
	if strings.Contains(filter, "%c") {
		found = append(found, "%c")
		clientIDs = ", and name each device's user like its client ID"
	}
	if len(found) == 0 {
		return false
	}
	ours := strings.NewReplacer("%u", userPlaceholder, "%c", userPlaceholder).Replace(filter)
	if isTopic || strings.Contains(ours, "/") {
		ours = input.TopicMark + ours
	}
	what := fmt.Sprintf("%s has mosquitto's %s, which is plain text here", show(typed), strings.Join(found, " and "))
	if d.plannedUser == "" && strings.Contains(ours, userPlaceholder) {
		ours = strings.ReplaceAll(ours, userPlaceholder, "NAME")
	}
	d.warn(v, what, "write "+show(ours)+place+clientIDs)
	return true
}
