// Evaluates to the luminance of the background, and the least contrast of any text, as WCAG 2 defines them.
(() => {
  const luminance = (colour) => {
    const linear = (part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
    const [red, green, blue] = colour.match(/[\d.]+/g).map((part) => linear(part / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const all = (selector) => [...document.querySelectorAll(selector)];
  const fill = (shape) => getComputedStyle(shape).fill;
  const background = (element) => {
    const colour = getComputedStyle(element).backgroundColor;
    return colour.startsWith("rgba") ? background(element.parentElement) : colour;
  };
  const paper = document.body ? background(document.body) : fill(all(".paper")[0]);
  const shapes = all("rect:not(.band)").map((shape) => [shape, shape.getBoundingClientRect()]);
  const behind = (text) => {
    const { x, y, width, height } = text.getBoundingClientRect();
    const [midX, midY] = [x + width / 2, y + height / 2];
    const found = shapes.findLast(([shape, box]) =>
      shape.ownerSVGElement === text.ownerSVGElement &&
      box.left < midX && midX < box.right && box.top < midY && midY < box.bottom);
    return found ? fill(found[0]) : paper;
  };
  const pairs = [
    ...all("text").map((text) => [fill(text), behind(text)]),
    ...all("p, td, a, b, small, code").map((it) => [getComputedStyle(it).color, background(it)]),
  ];
  const ratios = pairs.map((pair) => {
    const [a, b] = pair.map((colour) => luminance(colour) + 0.05);
    return Math.max(a / b, b / a);
  });
  return { paper: luminance(paper), contrast: Math.min(...ratios) };
})()
