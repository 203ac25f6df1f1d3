// Evaluates to a list of what is wrong with the layout of a page or a picture.
(() => {
  const wrong = [];
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const box = (element) => element.getBoundingClientRect();
  const isInside = (a, b) =>
    a.left >= b.left - 1 && a.right <= b.right + 1 && a.top >= b.top - 1 && a.bottom <= b.bottom + 1;
  const meet = (a, b) =>
    a.left + 1 < b.right && b.left + 1 < a.right && a.top + 1 < b.bottom && b.top + 1 < a.bottom;
  const apart = (elements, name) => {
    const boxes = elements.map(box);
    boxes.forEach((a, i) => boxes.slice(0, i).forEach((b, j) => {
      if (meet(a, b)) wrong.push(`${name(elements[i])} meets ${name(elements[j])}`);
    }));
  };

  const pictures = all(".sheet, svg:root");
  if (pictures.length === 0 || all("parsererror").length > 0) wrong.push("no picture");
  for (const picture of pictures) {
    if (box(picture).width < 300 || box(picture).height < 40) wrong.push("a picture has no size");
    const texts = all("text", picture).filter((text) => text.textContent.trim());
    for (const text of texts) {
      const frame = text.closest(".sheet > svg, svg:root");
      if (!isInside(box(text), box(frame))) wrong.push(`${text.textContent} is cut off`);
    }
    for (const shape of all(".tag, .call, .step, .refusal", picture)) {
      const text = shape.nextElementSibling;
      if (!isInside(box(text), box(shape))) wrong.push(`${text.textContent} leaves its box`);
    }
    apart(texts, (text) => text.textContent);
    apart(all(".tag, .call, .step, .lease, .belief", picture), (shape) => shape.outerHTML);
  }

  for (const table of all("table")) {
    if (box(table).width < 300 || box(table).height < 40) wrong.push("a table has no size");
  }
  if (document.body) {
    const root = document.documentElement;
    if (root.scrollWidth > root.clientWidth) wrong.push("the page is wider than the window");
  }
  if (matchMedia("print").matches) {
    const cut = all(".scroll").filter((scroll) => scroll.scrollWidth > scroll.clientWidth);
    if (cut.length > 0) wrong.push("a printed picture is cut off");
  }
  return wrong;
})()
