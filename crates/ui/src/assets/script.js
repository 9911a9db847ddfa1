// Applies the changes that the manager sends, and opens what the address names after `#`.
'use strict'

const byId = id => document.getElementById(id)
const all = selector => document.querySelectorAll(selector)
const find = byId('find')
const link = byId('link')

// Changes ----------------------------------------------------------------------------------------

// Makes `old` equal to `now`, and keeps elements with the same id. An element with the attribute
// `same` has not changed and comes without its content.
function morph(old, now) {
  if (now.hasAttribute('same')) return
  for (const { name } of [...old.attributes]) {
    // The focus is lost without this attribute.
    if (!now.hasAttribute(name) && name !== 'tabindex') old.removeAttribute(name)
  }
  for (const { name, value } of now.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value)
  }
  const ids = new Set([...now.children].map(child => child.id))
  for (const child of [...old.children]) if (child.id && !ids.has(child.id)) child.remove()
  let next = old.firstChild
  for (const child of [...now.childNodes]) {
    const known = child.id ? byId(child.id) : next
    const fits = known?.parentNode === old && known.id === child.id && known.nodeName === child.nodeName
    if (!fits) {
      old.insertBefore(child, next)
      continue
    }
    if (known === next) next = next.nextSibling
    else old.insertBefore(known, next)
    if (known.nodeType === Node.ELEMENT_NODE) morph(known, child)
    else if (known.data !== child.data) known.data = child.data
  }
  while (next) {
    const gone = next
    next = next.nextSibling
    gone.remove()
  }
}

function apply(html) {
  const template = document.createElement('template')
  template.innerHTML = html
  for (const part of [...template.content.children]) morph(byId(part.id), part)
  settle()
}

// What the page adds by itself: times in words, the filter, and the mark of what is open.
function settle() {
  document.title = `${byId('headline').textContent} - Swarm`
  tellTimes(document)
  filter()
  for (const task of all('.t.open')) task.classList.remove('open')
  if (opened?.startsWith('task/')) byId('t' + opened.slice(5))?.classList.add('open')
}

const pad = number => String(number).padStart(2, '0')

const MONTHS = 'Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec'.split(' ')

function tellTimes(within) {
  const now = Date.now()
  for (const time of within.querySelectorAll('time')) {
    const at = new Date(time.dateTime)
    const seconds = Math.max(0, (now - at) / 1000)
    let text = `${pad(at.getHours())}:${pad(at.getMinutes())}`
    if (time.className === 'log') text += `:${pad(at.getSeconds())}`
    else if (time.className !== 'clock' && seconds < 3600) {
      const passed = seconds < 60 ? `${Math.floor(seconds)} s` : `${Math.floor(seconds / 60)} min`
      text = time.className === 'for' ? `for ${passed}` : `${passed} ago`
    } else {
      if (seconds > 20 * 3600) text = `${MONTHS[at.getMonth()]} ${at.getDate()}, ${text}`
      if (time.className === 'for') text = `since ${text}`
    }
    if (time.textContent !== text) time.textContent = text
  }
}

// Connection -------------------------------------------------------------------------------------

let version = document.body.dataset.version
let overview
let heard = Date.now()

const clock = () => new Date().toTimeString().slice(0, 5)

function tell(text, lost) {
  link.textContent = text
  link.className = lost ? 'lost' : ''
}

function follow() {
  overview?.close()
  overview = new EventSource(`live?from=${version}`)
  const hear = () => {
    heard = Date.now()
    if (link.className) tell('live')
  }
  overview.onopen = hear
  overview.addEventListener('tick', hear)
  overview.onmessage = ({ data, lastEventId }) => {
    hear()
    version = lastEventId
    apply(data)
  }
  overview.onerror = () => {
    if (overview.readyState === EventSource.CLOSED) {
      retry()
    } else if (!link.className) {
      tell(`No connection since ${clock()}. After a restart of the manager, run "swarm ui" again`, true)
    }
  }
}

// The manager refused the stream, because the session has ended or because it is busy.
async function retry() {
  const { status } = await fetch(location.pathname).catch(() => ({}))
  if (status === 401) tell('This session has ended: run "swarm ui" again', true)
  else setTimeout(follow, 5000)
}

// A hidden page costs the manager nothing.
document.addEventListener('visibilitychange', () => {
  if (document.hidden) {
    overview.close()
    detail?.close()
  } else {
    follow()
    open()
  }
})

setInterval(() => {
  tellTimes(document)
  // A tunnel can break without a word.
  if (!document.hidden && overview.readyState === EventSource.OPEN && Date.now() - heard > 45000) follow()
}, 5000)

// Details ----------------------------------------------------------------------------------------

const MAX_LINES = 2000
let opened
let detail
let opener

function open() {
  detail?.close()
  const wanted = location.hash.slice(1)
  const known = /^(task|service|node)\/./.test(wanted)
  if (!known && opened) {
    byId('detail').replaceChildren()
    if (opener?.isConnected) opener.focus({ preventScroll: true })
  }
  const isNew = known && wanted !== opened
  opened = known ? wanted : undefined
  document.body.classList.toggle('open', known)
  settle()
  if (!known) return
  detail = new EventSource(`detail/${wanted}`)
  detail.onopen = () => byId('log')?.replaceChildren()
  let first = isNew
  detail.onmessage = ({ data }) => {
    apply(data)
    if (first) byId('detail').focus({ preventScroll: true })
    first = false
  }
  detail.addEventListener('log', ({ data }) => {
    const log = byId('log')
    if (!log) return
    const follows = log.scrollTop + log.clientHeight > log.scrollHeight - 20
    const template = document.createElement('template')
    template.innerHTML = data
    tellTimes(template.content)
    log.append(template.content)
    while (log.childElementCount > MAX_LINES) log.firstChild.remove()
    if (follows) log.scrollTop = log.scrollHeight
  })
}

function close() {
  history.pushState(null, '', location.pathname)
  open()
}

addEventListener('hashchange', open)

addEventListener('click', event => {
  const target = event.target
  if (target.closest('#close')) return close()
  const state = target.closest('#legend button')
  if (state) {
    const only = document.body.dataset
    if (only.only === state.dataset.state) delete only.only
    else only.only = state.dataset.state
    return filter()
  }
  opener = target.closest('a, .t[id]') ?? opener
  const task = target.closest('.t[id]')
  if (task) location.hash = `task/${task.id.slice(1)}`
})

addEventListener('mouseover', ({ target }) => {
  if (target.dateTime) target.title = new Date(target.dateTime).toLocaleString()
  if (!target.matches?.('#nodes .t')) return
  const word = byId(`l-${target.classList[1]}`)?.dataset.word ?? ''
  target.title = `${target.closest('.g').dataset.name}.${target.textContent} ${word}`
})

// Filter and keyboard ----------------------------------------------------------------------------

function filter() {
  for (const state of all('#legend button')) {
    state.setAttribute('aria-pressed', document.body.dataset.only === state.dataset.state)
  }
  const text = find.value.trim().toLowerCase()
  const has = element => !text || (element.dataset.name ?? '').toLowerCase().includes(text)
  for (const list of all('#services > li, #nodes > li')) {
    let any = has(list)
    for (const item of list.querySelectorAll('[data-name]')) {
      const shown = has(list) && !!list.dataset.name && list.parentNode.id === 'nodes' || has(item)
      item.classList.toggle('off', !shown)
      any ||= shown
    }
    list.classList.toggle('off', !any)
  }
}

find.addEventListener('input', filter)

addEventListener('keydown', event => {
  if (event.ctrlKey || event.altKey || event.metaKey) return
  const { key, target } = event
  if (key === 'Escape') {
    if (target === find && find.value) {
      find.value = ''
      filter()
    } else if (opened) close()
    else target.blur()
  } else if (target === find) {
    return
  } else if (key === '/') {
    event.preventDefault()
    find.focus()
  } else if (key === 'Enter' && target.matches('.t[id]')) {
    target.click()
  } else if (key.startsWith('Arrow') && target.closest('#nodes')) {
    event.preventDefault()
    walk(target, key)
  }
})

// Arrow keys lead from the name of a node to its tasks, which the tab key skips.
function walk(from, key) {
  const step = key === 'ArrowRight' || key === 'ArrowDown' ? 1 : -1
  const rows = key === 'ArrowUp' || key === 'ArrowDown'
  const stops = [...all(rows ? '#nodes h3 a, #nodes .g .t:first-child' : '#nodes h3 a, #nodes .g .t')]
  const visible = stops.filter(stop => stop.offsetParent)
  const here = rows && from.matches('.t') ? from.parentNode.firstElementChild : from
  const next = visible[visible.indexOf(here) + step]
  if (!next) return
  if (next.matches('.t')) next.tabIndex = -1
  next.focus()
}

settle()
follow()
open()
