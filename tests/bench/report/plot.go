package report

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"strings"

	"github.com/claimonce/claimonce/tests/bench/contest"
)

const (
	rowHeight  = 28
	labelWidth = 250
	barWidth   = 440
)

// drawCPUBars draws a bar chart of CPU time per message. A thin line on each bar shows the range across rounds.
func drawCPUBars(title string, figures []contest.ContenderStats) []byte {
	most := 0.0
	for _, f := range figures {
		most = max(most, f.CPUMax)
	}
	width, height := labelWidth+barWidth+80, 44+rowHeight*len(figures)
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" `+
		`font-family="sans-serif" font-size="13" role="img">`+"\n",
		width, height, width, height)
	fmt.Fprintf(&b, "<title>%s</title>\n<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n",
		html.EscapeString(title))
	fmt.Fprintf(&b, "<text x=\"10\" y=\"22\" font-weight=\"bold\" fill=\"#222\">%s</text>\n", html.EscapeString(title))
	for i, f := range figures {
		y, scale := 36+rowHeight*i, barWidth/most
		colour := "#9aa5b1"
		if strings.HasPrefix(f.Name, "claimonce") {
			colour = "#1f77b4"
		}
		fmt.Fprintf(&b, "<text x=\"%d\" y=\"%d\" text-anchor=\"end\" fill=\"#222\">%s</text>\n",
			labelWidth-8, y+15, html.EscapeString(f.Name))
		fmt.Fprintf(&b, "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"20\" fill=\"%s\"/>\n",
			labelWidth, y, f.CPU*scale, colour)
		fmt.Fprintf(&b, "<path d=\"M%.1f %dH%.1f\" stroke=\"#222\"/>\n",
			labelWidth+f.CPUMin*scale, y+10, labelWidth+f.CPUMax*scale)
		fmt.Fprintf(&b, "<text x=\"%.1f\" y=\"%d\" fill=\"#222\">%.1f</text>\n",
			labelWidth+f.CPUMax*scale+6, y+15, f.CPU)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

const (
	panelWidth, panelHeight = 230, 220
	panelLeft, panelTop     = 62, 60
)

// drawThroughputPanels plots messages per second for each series, one line per contender. Both axes are logarithmic, so
// linear scaling shows as a straight line.
func drawThroughputPanels(title string, all []ScalingSeries) []byte {
	most, least := 1.0, math.Inf(1)
	for _, s := range all {
		for _, p := range s.Points {
			for _, f := range p.Figures {
				most, least = max(most, f.Throughput), min(least, f.Throughput)
			}
		}
	}
	low, high := math.Floor(math.Log10(least)), math.Ceil(math.Log10(most))
	width, height := panelLeft+len(all)*(panelWidth+20)+20, panelTop+panelHeight+50
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" `+
		`font-family="sans-serif" font-size="12" role="img">`+"\n",
		width, height, width, height)
	fmt.Fprintf(&b, "<title>%s</title>\n<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n",
		html.EscapeString(title))
	fmt.Fprintf(&b, "<text x=\"10\" y=\"20\" font-size=\"13\" font-weight=\"bold\" fill=\"#222\">%s</text>\n",
		html.EscapeString(title))
	y := func(v float64) float64 { return panelTop + panelHeight*(high-math.Log10(v))/(high-low) }
	for v := low; v <= high; v++ {
		fmt.Fprintf(&b, "<text x=\"%d\" y=\"%.1f\" text-anchor=\"end\" fill=\"#222\">%.0f</text>\n",
			panelLeft-6, y(math.Pow(10, v))+4, math.Pow(10, v))
	}
	for i, s := range all {
		s.drawPanel(&b, panelLeft+i*(panelWidth+20), y, low, high)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func (s ScalingSeries) drawPanel(b *bytes.Buffer, left int, y func(float64) float64, low, high float64) {
	fmt.Fprintf(b, "<text x=\"%d\" y=\"%d\" fill=\"#222\">%s</text>\n", left, panelTop-10, html.EscapeString(s.Title))
	for v := low; v <= high; v++ {
		fmt.Fprintf(b, "<path d=\"M%d %.1fh%d\" stroke=\"#ddd\"/>\n", left, y(math.Pow(10, v)), panelWidth)
	}
	x := func(i int) int { return left + 10 + i*(panelWidth-20)/max(len(s.Points)-1, 1) }
	for i, p := range s.Points {
		fmt.Fprintf(b, "<text x=\"%d\" y=\"%d\" text-anchor=\"middle\" fill=\"#222\">%d</text>\n",
			x(i), panelTop+panelHeight+18, p.X)
	}
	fmt.Fprintf(b, "<text x=\"%d\" y=\"%d\" text-anchor=\"middle\" fill=\"#222\">%s</text>\n",
		left+panelWidth/2, panelTop+panelHeight+36, s.Of)
	for k, colour := range []string{"#9aa5b1", "#1f77b4"} {
		fmt.Fprintf(b, "<path fill=\"none\" stroke-width=\"2\" stroke=\"%s\" d=\"", colour)
		name, move := "", 'M'
		for i, p := range s.Points {
			if k < len(p.Figures) {
				fmt.Fprintf(b, "%c%d %.1f", move, x(i), y(p.Figures[k].Throughput))
				name, move = p.Figures[k].Name, 'L'
			}
		}
		fmt.Fprintf(b, "\"/>\n<text x=\"%d\" y=\"%d\" fill=\"%s\">%s</text>\n",
			left+panelWidth-150, panelTop+panelHeight-26+16*k, colour, html.EscapeString(name))
	}
}
