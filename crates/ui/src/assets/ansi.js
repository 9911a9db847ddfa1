// Turns the output for a terminal into plain text and styles (ECMA-48).
// Only SGR sequences have an effect. Other sequences are dropped, and control characters become
// visible, so that output cannot hide or reorder text.
'use strict'

const ansi = (() => {
  // CSI, strings such as OSC, other escapes, and single control or direction characters.
  const SPECIAL = /\x1b\[([0-?]*)([ -/]*[@-~]?)|\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]?|[\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g
  const SWITCHES = {
    1: { bold: true }, 2: { dim: true }, 3: { italic: true }, 4: { underline: true },
    7: { inverse: true }, 9: { strike: true }, 21: { underline: true },
    22: { bold: false, dim: false }, 23: { italic: false }, 24: { underline: false },
    27: { inverse: false }, 29: { strike: false }, 39: { color: null }, 49: { background: null },
  }
  // xterm's first 16 colours. Text has those of logs.css instead, which suit the panel.
  const BASIC = [
    0x000000, 0xcd0000, 0x00cd00, 0xcdcd00, 0x0000ee, 0xcd00cd, 0x00cdcd, 0xe5e5e5,
    0x7f7f7f, 0xff0000, 0x00ff00, 0xffff00, 0x5c5cff, 0xff00ff, 0x00ffff, 0xffffff,
  ]

  // A colour is a number of the 256, or [red, green, blue].
  function rgb(color) {
    if (Array.isArray(color)) return color
    if (color < 16) return [16, 8, 0].map(shift => BASIC[color] >> shift & 255)
    if (color >= 232) return Array(3).fill(8 + 10 * (color - 232))
    return [36, 6, 1].map(unit => Math.floor((color - 16) / unit) % 6).map(level => level && 55 + 40 * level)
  }

  // Takes `5, NUMBER` or `2, RED, GREEN, BLUE` from the front of `codes`.
  function extended(codes) {
    const byte = () => Math.min(255, parseInt(codes.shift()) || 0)
    const kind = byte()
    return kind === 5 ? byte() : kind === 2 ? [byte(), byte(), byte()] : null
  }

  // The style after an SGR sequence. `null` is the default style.
  function select(style, parameters) {
    const codes = parameters.split(';')
    while (codes.length) {
      const [first, ...parts] = codes.shift().split(':')
      const code = Number(first)
      let change = SWITCHES[code === 4 && parts[0] === '0' ? 24 : code]
      if (code === 38 || code === 48 || code === 58) {
        // The form with colons may have a colour space before the three values.
        if (parts.length > 4) parts.splice(1, 1)
        const color = extended(parts.length ? parts : codes)
        change = { 38: { color }, 48: { background: color } }[code]
      } else if (code % 10 < 8 && [3, 4, 9, 10].includes(Math.floor(code / 10))) {
        const color = code % 10 + (code >= 90 ? 8 : 0)
        change = code < 40 || (code >= 90 && code < 100) ? { color } : { background: color }
      }
      if (code === 0) style = null
      else if (change) style = { ...style, ...change }
    }
    return style
  }

  // Returns the text of a line, the style at its end, and its runs: [offset, style] of each change.
  function parse(raw, style) {
    if (raw.search(SPECIAL) < 0) return { text: raw, runs: style && [[0, style]], style }
    const runs = [[0, style]]
    let text = '', read = 0
    for (const match of raw.matchAll(SPECIAL)) {
      const [found, parameters, command] = match
      text += raw.slice(read, match.index)
      read = match.index + found.length
      if (command === 'm' && !/[<-?]/.test(parameters)) {
        style = select(style, parameters)
        if (runs.at(-1)[0] === text.length) runs.pop()
        runs.push([text.length, style])
      } else if (found === '\t') {
        text += ' '.repeat(8 - text.length % 8)
      } else if (found[0] !== '\x1b' && !(found === '\r' && read === raw.length)) {
        text += found < ' ' ? String.fromCharCode(0x2400 + found.charCodeAt(0)) : '\ufffd'
      }
    }
    return { text: text + raw.slice(read), runs, style }
  }

  function paint(element, { color, background, bold, dim, italic, underline, strike, inverse }) {
    const css = color => `rgb(${rgb(color)})`
    let ink = 'var(--ink)', paper = ''
    if (background != null) {
      const [red, green, blue] = rgb(background)
      paper = css(background)
      ink = color != null ? css(color) : 3 * red + 6 * green + blue > 1280 ? '#000' : '#fff'
    } else if (color != null) {
      ink = typeof color === 'number' && color < 16 ? `var(--ansi-${color})` : css(color)
    }
    Object.assign(element.style, {
      color: inverse ? paper || 'var(--panel)' : ink,
      backgroundColor: inverse ? ink : paper,
      fontWeight: bold ? 700 : '',
      fontStyle: italic ? 'italic' : '',
      opacity: dim ? 0.7 : '',
      textDecoration: `${underline ? 'underline' : ''} ${strike ? 'line-through' : ''}`.trim(),
    })
  }

  return { parse, paint }
})()
