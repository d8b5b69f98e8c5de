// Package spelling finds the word that a user meant to type.
package spelling

import "strings"

var withoutJoiners = strings.NewReplacer("-", "", "_", "")

// Nearest returns the known name that typed is most likely a misspelling of, or "". It ignores
// case, hyphens and underscores.
func Nearest(typed string, known []string) string {
	norm := func(s string) string { return strings.ToLower(withoutJoiners.Replace(s)) }
	t := norm(typed)
	best, dist := "", 1+max(1, len(t)/3)
	for _, k := range known {
		if d := distance(t, norm(k)); d < dist {
			best, dist = k, d
		}
	}
	return best
}

// distance counts the insertions, deletions, replacements and swaps of
// neighbours that turn a into b.
func distance(a, b string) int {
	rows := [3][]int{make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)}
	for j := range rows[1] {
		rows[1][j] = j
	}
	for i := 1; i <= len(a); i++ {
		before, prev, cur := rows[(i+2)%3], rows[i%3], rows[(i+1)%3]
		cur[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			cur[j] = min(prev[j]+1, cur[j-1]+1, prev[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				cur[j] = min(cur[j], before[j-2]+1)
			}
		}
	}
	return rows[(len(a)+1)%3][len(b)]
}
