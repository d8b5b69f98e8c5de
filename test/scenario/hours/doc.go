// Package hours runs shops with opening hours, their hub and its sink through nights, Sundays and holidays. They
// are the shipped programs, on [petiole/test/scenario].
package hours
